"""Checks that a master repairs a dead duty or hands over in time, leaves a working service alone, and does not flap."""

from corolistener.core.mastership.health import PAUSE
from corolistener.core.protocol.actions import StartService, TakeDatabase, TicketedAction
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.nodes import Daemon

LOOK_MS = 100
NOTICED_MS = 3000
RETRIED_MS = 35_000
"""The time within which a repair begins after the first failure, and after later ones, which have a back-off."""
CUSTOM_MS = 60_000
"""The additional time that a custom hook gets to start the service."""
UPLINK_MS = 2000
REPAIRS_MOST = 8
"""How many repairs a master may begin while a node without any fault could take over. The first retries are quick."""
FIT_MS = 35_000
"""The time after which a node whose fault has ended can be master again."""
FLAP_MS = 590_000


class DutyChecker(Rule):
    """Judges by the state of the machines, and only while a majority has worked without a change.

    - `owed`: since when the master has owed each repair or handover.
    - `repairs`: how often each daemon has begun to take its service or database, by daemon and duty.
    - `ailing`: the last time at which each node had a fault of its duties; `failed`: the nodes whose duties have ever failed.
    - `handed`: when each daemon last handed over, with the working majority and the faults at that time.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.health = records.health
        self.owed: dict[tuple[Daemon, str], int] = {}
        self.repairs: dict[tuple[Daemon, str], int] = {}
        self.beside: dict[tuple[Daemon, str], int] = {}
        self.ailing: dict[NodeId, int] = {}
        self.failed: set[NodeId] = set()
        self.handed: dict[Daemon, tuple[int, object]] = {}
        self.told = self.next_at = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        world = self.world
        told = world.told[self.told :]
        self.told = len(world.told)
        for _, node, what in told:
            if isinstance(what, Note) and node in world.daemons and (why := self._check_log_entry(world.daemons[node], what)):
                return why
        if world.heap.now < self.next_at:
            return None
        self.next_at = world.heap.now + LOOK_MS
        for node, machine in world.machines.items():
            if machine.ailments.unplugged:
                self.ailing[node] = world.heap.now
            if machine.ailments.prevent_duties or machine.ailments.died:
                self.failed.add(node)
        return self._check_repair_deadlines(able)

    def check_action_issued(self, machine: Machine, action: TicketedAction) -> str | None:
        daemon = self.world.daemons.get(machine.id)
        if daemon is None or not isinstance(action, StartService | TakeDatabase):
            return None
        key = daemon, "service" if isinstance(action, StartService) else "database"
        self.owed.pop(key, None)
        self.repairs[key] = self.repairs.get(key, 0) + 1
        replaceable = (
            bool(machine.ailments.prevent_duties)
            and self._find_fit_successor(daemon) is not None
            and not self._is_watching_paused(daemon)
        )
        self.beside[key] = self.beside.get(key, 0) + 1 if replaceable else 0
        if self.beside[key] > REPAIRS_MOST:
            return (
                f"node {machine.id} repairs its {key[1]} again and again, "
                f"although node {self._find_fit_successor(daemon)} could take over"
            )
        return None

    def _check_log_entry(self, daemon: Daemon, note: Note) -> str | None:
        node = daemon.machine.id
        fields = dict(note.fields)
        now = self.world.heap.now
        if note.code is NoteCode.DUTY_FAILED and fields["duty"] == "service":
            by_check = not daemon.pump.core.state.duties.service.failures
            if by_check and daemon.machine.service and "service" not in daemon.machine.ailments.died:
                return f"node {node} takes its running service for failed: {fields['why']}"
        if note.code is NoteCode.HANDED_OVER and fields["duty"] in ("service", "database"):
            circumstances = len(self.world.struck), self.world.requests, self.health.since, self.health.ready_at() < now
            at, before = self.handed.get(daemon, (0, None))
            self.handed[daemon] = now, circumstances
            if before == circumstances and now < at + FLAP_MS and self.health.members:
                return f"the master flaps: node {node} hands over again after {now - at} ms, although nothing has changed"
        return None

    def _check_repair_deadlines(self, able: dict[NodeId, State]) -> str | None:
        now = self.world.heap.now
        members = self.health.members if self.health.steady_ms() > 0 else {}
        masters = [each for each in members.values() if each.responsive and each.pump.core.state.role.acting]
        limits = {(master, what): ms for master in masters for what, ms in self._owed_repairs(master).items()}
        self.owed = {key: self.owed.get(key, now) for key in limits}
        for (master, what), since in self.owed.items():
            if now > since + limits[master, what]:
                return f"master {master.machine.id} has neither repaired its {what} nor handed over for {now - since} ms"
        return None

    def _owed_repairs(self, master: Daemon) -> dict[str, int]:
        """Return what the master must repair or hand over, each with the time that it may take."""
        machine = master.machine
        s = master.pump.core.state
        cloud = self.world.options.cloud
        owed = dict[str, int]()
        if cloud is not None and cloud.device in machine.ailments.unplugged and self._find_fit_successor(master) is not None:
            owed["uplink"] = UPLINK_MS
        if self._is_watching_paused(master) or s.duties.database.ticket is not None or s.duties.service.ticket is not None:
            return owed
        if s.holders.possible - {machine.id}:
            return owed
        blind = machine.ailments.status_hangs or s.config.serving.hook not in ("", s.duties.service.watch.trusted)
        dead = {"database"} & machine.ailments.died.keys() or (
            {"service"} & machine.ailments.died.keys() if not blind else set()
        )
        for duty in dead:
            first = self.repairs.get((master, duty), 0) <= 1
            owed[duty] = NOTICED_MS if first else RETRIED_MS
            if duty == "service" and s.config.serving.hook:
                owed[duty] += CUSTOM_MS
        return owed

    def _is_watching_paused(self, daemon: Daemon) -> bool:
        return PAUSE in daemon.pump.core.state.replica.ledger.extras

    def _find_fit_successor(self, master: Daemon) -> NodeId | None:
        """Return a member of a steady majority that could be master, and has had no fault of its duties."""
        if self.health.steady_ms() <= 0 or self.health.members.get(master.machine.id) is not master:
            return None
        s = master.pump.core.state
        now = self.world.heap.now
        for node, daemon in self.health.members.items():
            peer = s.group.peers.get(node)
            entry = s.nodelist_entry(node)
            fit = node not in self.failed and now > self.ailing.get(node, -FIT_MS) + FIT_MS and daemon.responsive
            eligible = peer is not None and not peer.disallowed and peer.file == s.in_force.file and s.group.settled
            if daemon is not master and fit and eligible and entry is not None and entry.replication is not False:
                return node
        return None
