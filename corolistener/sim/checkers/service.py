"""Checks that the service runs on only one node, even if a service stop, the service's hook or the daemon fails.

There is one exception, a documented limitation (safety rule 4). The service may still run on node A while it runs on node B
if all of the following hold:
- No member of B's ring can reach A.
- A's daemon was running when these members lost contact with A.
- A's daemon has failed since then, and is still down or has only just recovered.
"""

from collections.abc import Collection
from dataclasses import dataclass, field

from corolistener.core.membership.formation import NOWHERE
from corolistener.core.model.edits import SetPriorities
from corolistener.core.protocol.actions import PrepareConfig, StartService, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.nodes import Daemon

KILLED_MS = 500
"""The time within which a daemon must kill the service after resuming from a pause."""
FORMED_MS = 1000
"""The time that a new ring needs to form after a frozen machine resumes.

If the machine's clock was frozen too, its lease still appears valid, and the daemon detects the pause only when the new ring
forms. So the grace period for stopping the service is counted from the formation of that ring.
"""
SEEN_MS = 500
"""The time in ms within which all daemons of a ring learn of an event in that ring."""
UNABLE_MOST_MS = 30_000
SWAP_MS = 60_000
"""The time within which a new master of a working majority swaps the priorities."""


@dataclass(slots=True)
class Away:
    """An outage of a daemon.

    - `dead`: True if the process has exited, False if it is paused.
    - `known`: the other daemons that have detected the outage or were informed of it.
    """

    since: int
    dead: bool
    known: set[Daemon] = field(default_factory=set)
    ring: tuple[NodeId, ...] = ()
    """The nodes that were in the same ring when the outage began."""


@dataclass(slots=True)
class Back:
    """The return of a daemon after an outage.

    - `dead`: True if the old process had exited, so that the daemon is a new process.
    - `stood`: True if the whole machine was frozen, possibly including its clock.
    """

    since: int
    dead: bool
    stood: bool = False


class ServiceChecker(Rule):
    """Checks that the service runs on only one node, and that the cluster chooses its master correctly, also at startup.

    The service may run twice if a daemon fails on an unreachable node. To recognize this case, the checker tracks which daemons
    have detected the outage of another daemon.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.away: dict[NodeId, Away] = {}
        self.back: dict[NodeId, Back] = {}
        self.acting: dict[NodeId, int] = {}
        """The masters, each with the time since which it acts."""
        self.deposed: set[NodeId] = set()
        """Nodes that have lost mastership while their daemon was running, and have not been master for SWAP_MS since."""
        self.excused: set[NodeId] = set()
        """Nodes whose service has not stopped since it was first allowed to run beside another node's service."""
        """For each node, the daemon outage that allows the service to run on this node and on another node at the same time.
        This exception still applies if the node rejoins the ring without a daemon."""
        self.masters: dict[Daemon, set[NodeId]] = {}
        """For each daemon, the nodes that have acted as master in any ring that the daemon was in."""
        self.changed: dict[object, tuple[object, int]] = {}
        """The daemons in each ring, and the time at which that set last changed."""
        self.lined: dict[Daemon, int] = {}
        """For each daemon, the time since which it has been in a quorate view."""
        self.together: dict[tuple[Daemon, NodeId], int] = {}
        """The time at which a node entered a daemon's ring, keyed by (daemon, node). The entry is removed when the daemon first
        sees a master."""
        self.unable: dict[NodeId, tuple[object, int]] = {}

    def look(self, able: dict[NodeId, State]) -> str | None:
        rings = self._rings()
        self._keep_account(rings)
        wrong = self._twice(None) or self._primaries() or self._started_too_soon(rings) or self._master_is_able(rings)
        self._who_knows(rings)
        return wrong

    # Where the service is running

    def executing(self) -> list[NodeId]:
        """Return the nodes on which the service is currently running."""
        machines = self.world.machines.items()
        return [node for node, machine in machines if machine.powered and machine.service and not machine.frozen]

    def _twice(self, starts: NodeId | None) -> str | None:
        """Return a violation if the service runs on two nodes. The node `starts`, if given, is about to start the service and
        is counted as running it."""
        running = sorted({*self.executing(), *([starts] if starts is not None else [])})
        for index, one in enumerate(running):
            for other in running[index + 1 :]:
                if not self._excused(one, other) and not self._excused(other, one):
                    return f"the service runs on two nodes: {[one, other]}"
        return None

    def _primaries(self) -> str | None:
        """Return a violation if the service runs on two nodes. The optional argument `starts` names a node that is about to
        start the service. That node counts as already running the service."""
        found = [node for node, machine in self.world.machines.items() if machine.primary]
        return f"several nodes have a primary database: {found}" if len(found) > 1 else None

    def begins(self, machine: Machine, action: TicketedAction) -> str | None:
        return self.before(machine, action) or self._swaps(machine.id, action)

    def before(self, machine: Machine, action: TicketedAction) -> str | None:
        """Return a violation if the service would run on two nodes once this node starts the service."""
        return self._twice(machine.id) if isinstance(action, StartService) else None

    def _excused(self, node: NodeId, other: NodeId) -> bool:
        """Return whether the service is allowed to run on `node` although it also runs on `other`.

        This is allowed if the daemon of `node` failed after `other` had lost contact with `node`. That daemon must still be
        down, or must have only just recovered. It is also allowed if the daemon is down, and no daemon in the ring of `other`
        remembers `node` as a master. That is a known gap (safety rule 4).
        """
        nodes = self.world.totem.nodes
        together = node in nodes and other in nodes and nodes[node].ring is nodes[other].ring
        away = self.away.get(node)
        if away is not None:
            if self._unforeseeable(node, away, other, together):
                self.excused.add(node)
            return node in self.excused
        back, timing = self.back.get(node), self.world.options.timing
        if back is None or (back.dead and together and node not in self.excused):
            return False  # a paused daemon gets a grace period, because its node rejoins the ring before the pause is detected
        noticed_ms = timing.restart_ms if back.dead else FORMED_MS
        if self.world.machines[node].suspended:  # its clock stood still too, so its lease expires late
            noticed_ms = max(noticed_ms, self.world.daemons[node].config.timing.lease_ms)
        most_ms = noticed_ms + timing.grace_ms if back.dead or back.stood else 0
        return self.world.heap.now - back.since <= most_ms + KILLED_MS

    def _unforeseeable(self, node: NodeId, away: Away, other: NodeId, together: bool) -> bool:
        """Return whether `other` cannot know that the service on `node` has no daemon to stop it."""
        apart = not together or other not in away.ring
        return (apart and not self._known(away, other)) or node not in self._remembered(other)

    def _remembered(self, node: NodeId) -> set[NodeId]:
        """Return the current and former masters that the daemons in this node's ring know."""
        corosync = self.world.totem.nodes.get(node)
        ring = corosync.ring.nodes if corosync is not None else ()
        there = [daemon for each in {node, *ring} if (daemon := self.world.daemons.get(each)) is not None]
        return set[NodeId]().union(*(self.masters.get(daemon, set()) for daemon in there))

    def _known(self, away: Away, other: NodeId) -> bool:
        """Return whether any daemon in the ring of the node `other` knows of the daemon outage `away`."""
        nodes = self.world.totem.nodes
        ring = nodes[other].ring.nodes if other in nodes else ()
        return any(self.world.daemons.get(node) in away.known for node in ring)

    # Tracking which outages and masters each daemon has seen

    def _rings(self) -> dict[object, list[Daemon]]:
        """Return all rings, each with its connected daemons."""
        rings = dict[object, list[Daemon]]()
        for node, corosync in sorted(self.world.totem.nodes.items()):
            daemon = self.world.daemons.get(node)
            members = rings.setdefault(corosync.ring.id, [])
            if daemon is not None and daemon.connected:
                members.append(daemon)
        return rings

    def _keep_account(self, rings: dict[object, list[Daemon]]) -> None:
        now = self.world.heap.now
        self._track_outages(now)
        self._track_masters()
        for ring, daemons in rings.items():
            if self.changed.get(ring, (None, 0))[0] != tuple(map(id, daemons)):
                self.changed[ring] = tuple(map(id, daemons)), now
        self.changed = {ring: kept for ring, kept in self.changed.items() if ring in rings}
        for daemon in self.world.daemons.values():
            if daemon.pump.core.state.standing.epoch != NOWHERE:
                self.lined.setdefault(daemon, now)
        alone = [(ring, daemon) for ring, own in rings.items() for daemon in own if daemon not in self.masters]
        pairs = [(daemon, node) for ring, daemon in alone for node in self._nodes(ring)]
        self.together = {pair: self.together.get(pair, now) for pair in pairs}

    def _track_masters(self) -> None:
        """Record in `acting` and `deposed` which nodes are master, and which have lost mastership."""
        health = self.records.health
        acting = {node for node, daemon in self.world.daemons.items() if daemon.pump.core.state.role.acting}
        self.deposed |= (self.acting.keys() - acting) & self.world.daemons.keys()
        now = self.world.heap.now
        self.acting = {node: self.acting.get(node, now) for node in acting}
        if self.deposed and health.steady_ms() > SWAP_MS:
            self.deposed -= {node for node, since in self.acting.items() if now > since + SWAP_MS}

    def _track_outages(self, now: int) -> None:
        """Record in `away` and `back` which daemons have failed or returned."""
        for node, machine in self.world.machines.items():
            daemon = self.world.daemons.get(node)
            if not machine.service:
                self.excused.discard(node)
            if daemon is not None and daemon.responsive:
                if (away := self.away.pop(node, None)) is not None:
                    self.back[node] = Back(now, away.dead)
            elif not machine.powered or machine.frozen:
                self.away.pop(node, None)
                if machine.frozen:
                    self.back[node] = Back(now, dead=False, stood=True)
            elif (away := self.away.get(node)) is None:
                corosync = self.world.totem.nodes.get(node)
                self.away[node] = Away(now, daemon is None, ring=corosync.ring.nodes if corosync is not None else ())
            elif daemon is None and not away.dead:
                self.away[node] = Away(now, dead=True, known=away.known, ring=away.ring)

    def _who_knows(self, rings: dict[object, list[Daemon]]) -> None:
        """Record which daemons are aware of each daemon outage, and which masters each daemon has seen."""
        self._spread_outages(rings)
        for daemons in rings.values():
            self._spread_masters(daemons)

    def _spread_outages(self, rings: dict[object, list[Daemon]]) -> None:
        """Record which daemons know of an outage. A daemon knows if its ring contains the affected node or a daemon that
        knows."""
        now, timing = self.world.heap.now, self.world.options.timing
        for node, away in self.away.items():
            if not self.world.machines[node].service:
                continue
            corosync = self.world.totem.nodes.get(node)
            notice_ms = SEEN_MS + (timing.restart_ms if away.dead else timing.lease_ms + timing.hello_ms)
            for ring, daemons in rings.items():
                quiet_ms = now - self.changed[ring][1]
                there = corosync is not None and corosync.ring.id == ring and min(now - away.since, quiet_ms) >= notice_ms
                if there or (quiet_ms >= SEEN_MS and any(daemon in away.known for daemon in daemons)):
                    away.known |= {daemon for daemon in daemons if daemon.responsive and _settled(daemon)}

    def _spread_masters(self, daemons: list[Daemon]) -> None:
        """Record which current and former masters the daemons of one ring know. These daemons share their knowledge."""
        acting = {daemon.machine.id for daemon in daemons if daemon.pump.core.state.role.acting}
        for daemon in daemons if acting else ():
            self.masters.setdefault(daemon, set()).update(acting)
        for daemon in daemons:
            s = daemon.pump.core.state
            if s.elected.master is not None and s.quorate and s.lease.ever_held:
                self.masters.setdefault(daemon, set()).add(s.elected.master)
        each = [self.masters.get(daemon, set()) for daemon in daemons]
        if any(known != each[0] for known in each):  # daemons in one ring exchange which masters they have seen
            told = set[NodeId]().union(*each)
            for daemon in daemons:
                self.masters.setdefault(daemon, set()).update(told)

    # Start of a cluster

    def _nodes(self, ring: object) -> Collection[NodeId]:
        return next(each.ring.nodes for each in self.world.totem.nodes.values() if each.ring.id == ring)

    def _started_too_soon(self, rings: dict[object, list[Daemon]]) -> str | None:
        """Check that the cluster's first master did not act before the daemons of all nodes in the ring had time to start. Time
        that the daemons spent waiting in an earlier ring counts too."""
        now, wait_ms = self.world.heap.now, self.world.options.timing.hello_ms * 9 // 10
        for ring, daemons in rings.items():
            acting = [daemon for daemon in daemons if daemon.pump.core.state.role.acting]
            if not acting or any(daemon in self.masters for daemon in daemons):
                continue
            young = all(now - self.lined.get(daemon, now) <= SEEN_MS for daemon in daemons)
            if young and now - self.changed[ring][1] < wait_ms:
                late = self._still_awaited(ring, daemons, acting[0], wait_ms)
                if late:
                    return f"the first master, node {acting[0].machine.id}, did not wait for the daemon of node {late[0]}"
        return None

    def _still_awaited(self, ring: object, daemons: list[Daemon], master: Daemon, wait_ms: int) -> list[NodeId]:
        """Return the ring's nodes whose daemon the master must still wait for. The wait for each node ends after `wait_ms`."""
        now = self.world.heap.now
        spoken = set(master.pump.core.state.group.peers)
        there = spoken | {daemon.machine.id for daemon in daemons}
        out = [node for node in self._nodes(ring) if node not in there and not self.world.machines[node].barred]
        since = {node: min(self.together.get((daemon, node), now) for daemon in daemons) for node in out}
        return [node for node in out if now - since[node] < wait_ms]

    def _swaps(self, node: NodeId, action: TicketedAction) -> str | None:
        """Check that a master swaps node priorities in corosync.conf only after a takeover from another master."""
        if not isinstance(action, PrepareConfig) or not isinstance(action.change, SetPriorities):
            return None
        again = node in self.deposed  # only the first election after a start must not swap
        if again or self._remembered(node) - {node}:
            return None
        return f"node {node} swaps priorities, although no other node was master before"

    # Ability to be master

    def _master_is_able(self, rings: dict[object, list[Daemon]]) -> str | None:
        """Check that a master with a local problem hands its role over to a node that has no such problem."""
        now = self.world.heap.now
        for ring, daemons in rings.items():
            acting = next((daemon for daemon in daemons if daemon.pump.core.state.role.acting), None)
            fit = self._better(daemons, acting) if acting is not None else []
            if acting is None or not fit:
                for each in daemons if self.unable else ():
                    self.unable.pop(each.machine.id, None)
                continue
            node, key = acting.machine.id, (ring, id(acting), self.changed[ring][1])
            if self.unable.get(node, (None, 0))[0] != key:
                self.unable[node] = key, now
            elif now - self.unable[node][1] > UNABLE_MOST_MS:
                return f"master {node} cannot run the service and has not handed over to node {fit[0].machine.id} in time"
        return None

    def _better(self, daemons: list[Daemon], acting: Daemon) -> list[Daemon]:
        """Return the daemons that could replace the master; an empty list if the master needs no replacement."""
        addressed = self.world.options.cloud is not None
        if not acting.machine.problems(addressed):
            return []
        able = [daemon for daemon in daemons if not daemon.machine.problems(addressed)]
        return [daemon for daemon in able if daemon.responsive and _could_be_master(daemon, acting)]


def _settled(daemon: Daemon) -> bool:
    return daemon.pump.core.state.group.settled


def _could_be_master(daemon: Daemon, acting: Daemon) -> bool:
    """Return whether `daemon` could replace the master `acting`.

    The daemon must have the same corosync.conf as the master and must not be quarantined. The daemon's node must have been able
    to run the service for long enough that all nodes know this.
    """
    if daemon is acting:
        return False
    world = daemon.world
    same = daemon.machine.disk.load()[0].id == acting.machine.disk.load()[0].id
    peer = acting.pump.core.state.group.peers.get(daemon.machine.id)
    entry = daemon.machine.disk.load()[0].node(daemon.machine.id)
    replica = not world.options.database or (entry is not None and entry.replication is not False)
    return same and replica and peer is not None and not peer.disallowed and world.heap.now - daemon.machine.able_since > 60_000
