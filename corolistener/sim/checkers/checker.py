"""Checks the cluster-wide safety rules after every event, and checks that the cluster settles after all faults have ended.

The state of a core is not checked while its daemon is dead, paused or still has unprocessed events. The rules about where the
service and the VMs run are always checked (service_checkers, vm_checkers).
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from corolistener.core.model.config import ConfigId
from corolistener.core.model.lifecycle import Mode, Phase
from corolistener.core.protocol.actions import InstallConfig, StartService, TicketedAction, WithdrawConfig
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.allowances import Allowance, Allowances
from corolistener.sim.checkers.broken import BrokenChecker
from corolistener.sim.checkers.health import Health, serves
from corolistener.sim.checkers.install import InstallChecker
from corolistener.sim.checkers.lease import LeaseChecker
from corolistener.sim.checkers.messages import MessageChecker
from corolistener.sim.checkers.progress import ProgressChecker
from corolistener.sim.checkers.restart import RestartChecker
from corolistener.sim.checkers.service import ServiceChecker
from corolistener.sim.checkers.vms import checker, settled
from corolistener.sim.checkers.votes import ClaimChecker
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.settings import SettingsChecker

if TYPE_CHECKING:
    from corolistener.sim.world.world import World

COMING_BACK_MS = 7000
"""The time that a paused or restarted daemon needs to notice its own outage and give up the master role. This is restart_ms
plus the time to stop the service."""

JUMP_MOST = 2000
"""The largest allowed increase of config_version in one step. It allows for the versions that an offline node has missed."""


class Violated(AssertionError):
    """A rule of safety.md is violated."""


class CoreFailed(Violated):
    """A core has raised an exception, or has found that one of its own invariants is violated."""


class Checker:
    """Runs all safety checks on a simulated cluster.

    - `away`: for each node whose daemon is dead or paused, the time at which the outage began.
    - `back`: for each node, the time at which its daemon last became responsive again.
    """

    def __init__(self, world: "World") -> None:
        self.world = world
        self.away: dict[NodeId, int] = {}
        self.back: dict[NodeId, int] = {}
        self.digests: dict[NodeId, tuple[object, dict[str, Any]]] = {}
        """Cached digest of each node's replicated state. An entry is valid until the node's core is replaced or the core's
        counter `turns` changes."""
        self.agreeing: dict[NodeId, tuple[NodeId, object, object]] = {}
        """A cache that avoids repeated state comparisons. For each node, it stores the last peer with the same state digest,
        and the cache keys of both digests."""
        self.health = Health(world)
        self.progress = ProgressChecker(world, self.health)
        self.allowances = Allowances(world.heap)
        self.leases = LeaseChecker(world)
        self.claims = ClaimChecker(world)
        self.restarts = RestartChecker(world)
        self.broken = BrokenChecker(world)
        self.installed = InstallChecker(world)
        self.settings = SettingsChecker(world)
        self.services = ServiceChecker(world)
        self.messages = MessageChecker(world)
        self.vms = checker.VmChecker(world, world.vm_world) if world.vm_world is not None else None

    def look(self) -> None:
        """Run all checks. Raises Violated for the first violation."""
        self._keep_account()
        self._nothing_broken()
        able = {node: self.world.daemons[node].pump.core.state for node in self._able()}
        self._one_acting(able)
        self._facts_as_believed(able)
        self._one_address(able)
        if (why := self.services.look()) is not None:
            raise Violated(why)
        self._same_line(able)
        looks = (
            self.restarts.look(able),
            self.broken.look(),
            self.installed.look(),
            self.settings.look(able),
            self.messages.look(),
        )
        if (why := next(filter(None, (self.leases.look(able), self.claims.look(able), *looks)), None)) is not None:
            raise Violated(why)
        if self.vms is not None:
            self.vms.look()
            if self.vms.wrong is not None:
                raise Violated(self.vms.wrong)
        if (why := self.progress.look() or self.allowances.expired) is not None:
            raise Violated(why)

    def _keep_account(self) -> None:
        for node, machine in self.world.machines.items():
            daemon = self.world.daemons.get(node)
            if daemon is not None and daemon.responsive:
                if self.away.pop(node, None) is not None:
                    self.back[node] = self.world.heap.now
            elif machine.powered:
                self.away.setdefault(node, self.world.heap.now)
            else:
                self.away.pop(node, None)

    def _able(self) -> list[NodeId]:
        """Return the nodes whose daemon has processed all events so far."""
        found = []
        for node, daemon in self.world.daemons.items():
            corosync = self.world.totem.nodes.get(node)
            behind = corosync is not None and (
                corosync.news > 0 or corosync.ring.done[node] < len(corosync.ring.log) or corosync.outbox
            )
            left = daemon.pump.core.state.mode in (Mode.LEFT, Mode.BROKEN)
            if daemon.responsive and not behind and not daemon.queue and not left:
                found.append(node)
        return found

    def _nothing_broken(self) -> None:
        for node, daemon in self.world.daemons.items():
            broken = daemon.pump.broken
            if broken is not None and not (daemon.poisoned and broken.name == "poison"):
                raise CoreFailed(f"node {node}: {broken}")

    def _one_acting(self, able: dict[NodeId, State]) -> None:
        """Check that at most one member of a view acts as master. When two partitions merge, each may keep its master until the
        new view is formed."""
        acting: dict[object, NodeId] = {}
        for node, s in able.items():
            if s.role.acting and s.group.settled:
                if s.group.ring in acting:
                    raise Violated(f"nodes {acting[s.group.ring]} and {node} both act as master in ring {s.group.ring}")
                acting[s.group.ring] = node

    def _facts_as_believed(self, able: dict[NodeId, State]) -> None:
        """Check that the core's record of the cloud IP and the service matches their real state on the machine.

        They may differ while an action on the cloud IP or the service is in flight or waits for its retry. After a restart,
        they may differ until the daemon has read the real state, because actions of the old process may have completed since.
        """
        for node, s in able.items():
            machine, duties = self.world.machines[node], s.duties
            if node in self.world.checker.back and self.world.heap.now - self.back[node] < COMING_BACK_MS:
                continue
            for duty, fact in ((duties.address, machine.address), (duties.service, machine.service)):
                if duty.had is fact:
                    continue
                if duty.ticket is None and not duty.found and duty.had is not None:
                    raise Violated(f"node {node}: {duty.name.value} is {fact}, but the core has recorded {duty.had}")
                if serves(self.world, machine):
                    self.allowances.use(Allowance.DUTY_UNKNOWN, node, duty.name.value)

    def _one_address(self, able: dict[NodeId, State]) -> None:
        """Check that at most one node of a view has the cloud IP.

        A node that is still trying to remove the address is not counted. The removal can take long: if another program keeps
        adding the address, the node retries with a back-off. A node outside a quorate view is not counted either.
        """
        holders: dict[object, NodeId] = {}
        for node, s in able.items():
            duty = s.duties.address
            if not self.world.machines[node].address:
                continue
            removes = duty.had is None and not duty.toward
            if removes or s.mode is Mode.ADOPTING or not s.quorum.quorate or not s.group.settled:
                self.allowances.use(Allowance.ADDRESS_KEPT, node, "the cloud IP")
                continue
            if s.group.ring in holders:
                raise Violated(f"nodes {holders[s.group.ring]} and {node} both have the cloud IP in ring {s.group.ring}")
            holders[s.group.ring] = node

    def begins(self, machine: Machine, action: TicketedAction) -> None:
        """Check an action when the daemon issues it: a service start must be safe, and a node priority swap must be
        justified."""
        starts = self.services.before(machine.id) if isinstance(action, StartService) else None
        if (why := starts or self.services.swaps(machine.id, action)) is not None:
            raise Violated(why)

    def before(self, machine: Machine, action: TicketedAction) -> None:
        """Check an action immediately before it takes effect on this machine."""
        if self.vms is not None:
            self.vms.before(machine, action)
        if isinstance(action, StartService) and (why := self.services.before(machine.id)) is not None:
            raise Violated(why)

    def after(self, machine: Machine, action: TicketedAction, before: ConfigId) -> None:
        """Check an action that has changed corosync.conf. `before` is the id of the file before the action."""
        file = machine.disk.load()[0].id
        if file != before and file.version <= before.version and not isinstance(action, WithdrawConfig):
            raise Violated(f"node {machine.id}: {file} replaced {before} by {type(action).__name__}")
        if file.version > before.version + JUMP_MOST:
            raise Violated(f"node {machine.id}: {file} replaced {before}: config_version increased by too much")
        if isinstance(action, InstallConfig) and (why := self.claims.costs_quorum(machine)) is not None:
            raise Violated(why)

    def _same_line(self, able: dict[NodeId, State]) -> None:
        """Check that nodes that received the same messages have the same replicated state. Only messages may change that
        state."""
        seen: dict[object, NodeId] = {}
        for node, s in able.items():
            if not s.group.settled or node not in s.group.peers or node not in self.world.totem.nodes:
                continue
            ring, core = self.world.totem.nodes[node].ring, self.world.daemons[node].pump.core
            if self.digests.get(node, (None,))[0] != (core, core.turns):
                self.digests[node] = (core, core.turns), _digest(s)
            other = seen.setdefault((ring.id, ring.done[node]), node)
            (then, theirs), (after, mine) = self.digests[other], self.digests[node]
            if other == node or self.agreeing.get(node) == (other, then, after):
                continue
            if theirs != mine:
                parts = [f"{name}: {theirs[name]} / {mine[name]}" for name in mine if mine[name] != theirs[name]]
                raise Violated(f"nodes {other} and {node} disagree in ring {ring.id}: " + "; ".join(parts))
            self.agreeing[node] = other, then, after


def _digest(s: State) -> dict[str, Any]:
    group = s.group
    return {
        "ring": group.ring,
        "members": group.here,
        "line": group.epoch,
        "peers": group.peers,
        "pending": sorted(group.pending),
        "master": s.elected.master,
        "agreed": s.in_force.file,
        "nodes": s.in_force.nodes,
        "database": s.elected.database,
        "met": sorted(s.fencing.met),
        "claims": sorted(node for node, since in s.holders.possible.items() if since is None),
    }


def unsettled(world: "World", partly: bool = False) -> str | None:
    """Return why the cluster has not settled yet, or None if it has.

    If `partly` is True, only the nodes of the quorate ring are checked.
    """
    up = _quorate(world) if partly else list(world.machines)
    states = {node: world.daemons[node].pump.core.state for node in up if node in world.daemons}
    if not states or (not partly and len(states) < len(up)):
        return f"daemons on {sorted(states)} only"
    acting = [node for node, s in states.items() if s.role.acting]
    if len(acting) != 1:
        return f"acting: {acting}"
    why = _member_unsettled(states) or _facts_missing(world, sorted(states), acting[0])
    if why is None and world.vm_world is not None:
        why = settled.unsettled(world, world.vm_world, states)
    return why


def _quorate(world: "World") -> list[NodeId]:
    """Return the nodes whose corosync has a quorum."""
    return [node for node in world.machines if node in world.totem.nodes and world.totem.quorate(node)]


def _member_unsettled(states: dict[NodeId, State]) -> str | None:
    """Return why the view or the role of one of these nodes has not settled yet, or None."""
    for node, s in states.items():
        if s.group.open or not s.quorate or s.standing.lease_expired or s.group.present != tuple(states):
            expired = s.standing.lease_expired
            return f"node {node}: open {s.group.open}, quorate {s.quorate}, expired {expired}, present {s.group.present}"
        if any(peer.disallowed for peer in s.group.peers.values()):
            return f"node {node}: a member is still quarantined"
        if s.role.phase is not (Phase.SETTLED if s.role.acting else Phase.IDLE):
            return f"node {node}: phase {s.role.phase.value}"
    return None


def undone(world: "World", absent: Sequence[NodeId]) -> str | None:
    """Return a description of unfinished work at the end of a run, or None.

    Work is unfinished if no reminder was logged for a VM that waits to be started, or if a recovery step is missing.

    `absent` lists the nodes that operators have confirmed as permanently off.
    """
    states = {node: daemon.pump.core.state for node, daemon in world.daemons.items()}
    if world.vm_world is None:
        return None
    if (why := settled.unmentioned(world, world.vm_world)) is not None or not absent:
        return why
    missing = [node for node in world.machines if node not in absent and (node not in states or not states[node].quorate)]
    return f"node {missing[0]} is not in a quorate view" if missing else settled.undone(world.vm_world, states, absent)


def _facts_missing(world: "World", nodes: list[NodeId], master: NodeId) -> str | None:
    cloud = world.options.cloud is not None and world.machines[master].device
    for node in nodes:
        machine, is_master = world.machines[node], node == master
        if machine.address != (is_master and cloud) or machine.service != is_master or len(machine.locks) != 2 * is_master:
            return f"node {node}: address {machine.address}, locks {len(machine.locks)}, service {machine.service}"
    texts = {world.machines[node].disk.text for node in nodes if not world.machines[node].disk.full}
    if len(texts) != 1:
        return f"{len(texts)} different files"
    running = {world.totem.nodes[node].file.version for node in nodes}
    state = world.daemons[master].pump.core.state
    if running != {state.in_force.file.version} and not world.edited:
        return f"corosync runs with versions {sorted(running)}, but the agreed version is {state.in_force.file.version}"
    return None
