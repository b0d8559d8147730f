"""Checks the cluster-wide safety rules after every event, and checks that the cluster settles after all faults have ended.

The state of a core is not checked while its daemon is dead, paused or still has unprocessed events. The rules about where the
service and the VMs run are always checked.
"""

from collections.abc import Iterable, Sequence

from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import REFUSES_SINCE
from corolistener.core.model.lifecycle import Mode, Phase
from corolistener.core.protocol.actions import StartVm, TicketedAction
from corolistener.core.protocol.messages import Message
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.agreement import AgreementChecker
from corolistener.sim.checkers.arbiter import ArbiterChecker
from corolistener.sim.checkers.broken import BrokenChecker
from corolistener.sim.checkers.countdowns import CountdownChecker
from corolistener.sim.checkers.diagnosis import DiagnosisChecker, SettingsChecker
from corolistener.sim.checkers.disk import DiskChecker
from corolistener.sim.checkers.duties import DutyChecker
from corolistener.sim.checkers.halves import HalfChecker
from corolistener.sim.checkers.install import InstallChecker
from corolistener.sim.checkers.lease import LeaseChecker, MessageChecker
from corolistener.sim.checkers.master import ManagerChecker, MasterChecker
from corolistener.sim.checkers.old_daemons import OldDaemonChecker
from corolistener.sim.checkers.progress import ProgressChecker
from corolistener.sim.checkers.recovery import RecoveryChecker
from corolistener.sim.checkers.restart import RestartChecker
from corolistener.sim.checkers.rule import Records, Rule, VmRule
from corolistener.sim.checkers.rule import Violated as Violated
from corolistener.sim.checkers.service import CommitChecker, ServiceChecker
from corolistener.sim.checkers.twins.passes import PassChecker
from corolistener.sim.checkers.vms import settled
from corolistener.sim.checkers.vms.checker import VmChecker
from corolistener.sim.checkers.vms.cold_start import StartChecker
from corolistener.sim.checkers.vms.disarmed import DisarmChecker
from corolistener.sim.checkers.vms.harm import HarmChecker
from corolistener.sim.checkers.vms.mirrors import MirrorChecker
from corolistener.sim.checkers.vms.pauses import Pauses
from corolistener.sim.checkers.vms.promises import Promises
from corolistener.sim.checkers.vms.storage import StorageChecker
from corolistener.sim.checkers.vms.transfers import TransferChecker
from corolistener.sim.checkers.vms.voluntary import VoluntaryChecker
from corolistener.sim.checkers.votes import ClaimChecker
from corolistener.sim.checkers.xapi import XapiChecker
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world import accounts, manager
from corolistener.sim.world.world import World


class CoreFailed(Violated):
    """A core has raised an exception, or has found that one of its own invariants is violated."""


READMISSION_MS = 10_000
"""The time for corosync to report that an old daemon is gone, and for the round that readmits the previous release."""

RULES: tuple[type[Rule], ...] = (
    MasterChecker,
    ServiceChecker,
    DutyChecker,
    CommitChecker,
    AgreementChecker,
    ArbiterChecker,
    OldDaemonChecker,
    LeaseChecker,
    ClaimChecker,
    RestartChecker,
    BrokenChecker,
    InstallChecker,
    SettingsChecker,
    MessageChecker,
    StartChecker,
    Promises,
    DiskChecker,
    Pauses,
    StorageChecker,
    MirrorChecker,
    TransferChecker,
    VmChecker,
    DisarmChecker,
    VoluntaryChecker,
    ManagerChecker,
    ProgressChecker,
    HalfChecker,
    RecoveryChecker,
    XapiChecker,
    HarmChecker,
    PassChecker,
    DiagnosisChecker,
    CountdownChecker,
)
"""All checkers, in the order in which they run. A `VmRule` runs only in a cluster with VMs."""


class Checker:
    """Runs all checkers on a simulated cluster.

    `wrong` is the first violation by an action or a message. The next `look` raises it, because the engine would take an
    exception inside its own call for a failure of the daemon.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.records = Records(world)
        self.rules = [rule(self.records) for rule in RULES if world.vm_world is not None or not issubclass(rule, VmRule)]
        self.wrong: str | None = None
        self.refused_until: dict[NodeId, int] = {}
        """For each node that was too old or beside such a daemon: when it must be a member again."""

    def look(self) -> None:
        """Run all checks. Raises Violated for the first violation."""
        self._keep_account()
        self._raise_if_core_failed()
        able = {node: self.world.daemons[node].pump.core.state for node in self._caught_up_nodes()}
        self._record_first_violation(rule.check_cluster(able) for rule in self.rules)
        if (why := self.wrong or self.records.allowances.expired) is not None:
            raise Violated(why)

    def begins(self, machine: Machine, action: TicketedAction) -> None:
        self._record_first_violation(rule.check_action_issued(machine, action) for rule in self.rules)

    def before(self, machine: Machine, action: TicketedAction) -> None:
        self._record_first_violation(rule.check_before_effect(machine, action) for rule in self.rules)

    def on_conf_changed(self, machine: Machine, action: TicketedAction, before: ConfigId) -> None:
        self._record_first_violation(rule.check_after_conf_change(machine, action, before) for rule in self.rules)

    def on_vm_created(self, node: NodeId, action: StartVm) -> None:
        self._record_first_violation(rule.check_vm_created(node, action) for rule in self.rules)

    def on_message_decided(self, node: NodeId, message: Message) -> None:
        self._record_first_violation(rule.check_message_decided(node, message) for rule in self.rules)

    def on_message_sent(self, node: NodeId, message: Message) -> None:
        self._record_first_violation(rule.check_message_sent(node, message) for rule in self.rules)

    def loses_power(self, node: NodeId, how: str) -> None:
        self._record_first_violation(rule.check_power_loss(node, how) for rule in self.rules)

    def owes(self) -> bool:
        """Return whether the working majority has a task that it can do and has not done."""
        return bool(self.records.owed)

    def _record_first_violation(self, findings: Iterable[str | None]) -> None:
        self.wrong = self.wrong or next(filter(None, findings), None)

    def _keep_account(self) -> None:
        """Record which daemons are dead or paused, and when each has come back."""
        for node, machine in self.world.machines.items():
            daemon = self.world.daemons.get(node)
            if daemon is not None and daemon.responsive:
                if self.records.away.pop(node, None) is not None:
                    self.records.back[node] = self.world.heap.now
            elif machine.powered:
                self.records.away.setdefault(node, self.world.heap.now)
            else:
                self.records.away.pop(node, None)

    def _caught_up_nodes(self) -> list[NodeId]:
        """Return the nodes whose daemon has processed all events so far, and may be a member."""
        found = []
        now = self.world.heap.now
        for node, daemon in self.world.daemons.items():
            if accounts.is_refused(self.world, node):
                self.refused_until[node] = now + READMISSION_MS
            if daemon.config.protocol < REFUSES_SINCE and now < self.refused_until.get(node, now):
                continue
            corosync = self.world.totem.nodes.get(node)
            behind = corosync is not None and (
                corosync.news > 0 or corosync.ring.done[node] < len(corosync.ring.log) or corosync.outbox
            )
            left = daemon.pump.core.state.mode in (Mode.LEFT, Mode.BROKEN)
            if daemon.responsive and not behind and not daemon.queue and not left:
                found.append(node)
        return found

    def _raise_if_core_failed(self) -> None:
        for node, daemon in self.world.daemons.items():
            broken = daemon.pump.broken
            if broken is not None and not (daemon.poisoned and broken.name == "poison"):
                raise CoreFailed(f"node {node}: {broken}")


def why_unsettled(world: World, partly: bool = False) -> str | None:
    """Return why the cluster has not settled yet, or None if it has.

    If `partly` is True, only the nodes of the quorate ring are checked.
    """
    up = list(world.machines)
    if partly:
        up = [node for node in up if node in world.totem.nodes and world.totem.is_quorate(node)]
    states = {node: world.daemons[node].pump.core.state for node in up if node in world.daemons}
    if not states or (not partly and len(states) < len(up)):
        return f"daemons on {sorted(states)} only"
    acting = [node for node, s in states.items() if s.role.acting]
    if len(acting) != 1:
        return f"acting: {acting}"
    why = _why_member_unsettled(states) or _why_machines_unsettled(world, sorted(states), acting[0])
    if why is None and world.vm_world is not None:
        why = settled.why_unsettled(world, world.vm_world, states) or manager.find_wrong_placement_record(world, acting[0])
    return why


def _why_member_unsettled(states: dict[NodeId, State]) -> str | None:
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


def find_unfinished_work(world: World, absent: Sequence[NodeId]) -> str | None:
    """Return a description of unfinished work at the end of a run, or None.

    Work is unfinished if no reminder was logged for a VM that waits to be started, or if a recovery step is missing.

    `absent` lists the nodes that operators have confirmed as permanently off.
    """
    states = {node: daemon.pump.core.state for node, daemon in world.daemons.items()}
    if world.vm_world is None:
        return None
    if (why := settled.find_unlogged_down_vm(world, world.vm_world)) is not None or not absent:
        return why
    missing = [node for node in world.machines if node not in absent and (node not in states or not states[node].quorate)]
    return (
        f"node {missing[0]} is not in a quorate view"
        if missing
        else settled.find_missing_recovery_step(world.vm_world, states, absent)
    )


def _why_machines_unsettled(world: World, nodes: list[NodeId], master: NodeId) -> str | None:
    cloud = world.options.cloud is not None and world.machines[master].device
    for node in nodes:
        machine = world.machines[node]
        is_master = node == master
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
