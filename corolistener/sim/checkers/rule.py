"""What every checker has: the moments at which it is called, and the records that all checkers share."""

from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.actions import StartVm, TicketedAction
from corolistener.core.protocol.messages import Message
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.checkers.health import Health
from corolistener.sim.heap import Heap
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.world import World


class Violated(AssertionError):
    """A rule of safety.md is violated."""


class Records:
    """What several checkers need to know about a run.

    - `away`: for each node whose daemon is dead or paused, the time at which the outage began.
    - `back`: for each node, the time at which its daemon last became responsive again.
    - `owed`: the tasks that the working majority can do and has not done, each with the time from which its deadline counts.
    - `placed`: the stable identifiers (see `original_name_of`) of all VMs that have ever been in a ledger.
    - `spoken`: all instances that a daemon has ever reported, as (node, stable identifier of the VM).
    - `leased`: for each node, the most recent daemon process that has held a lease.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.health = Health(world)
        self.allowances = Allowances(world.heap)
        self.away: dict[NodeId, int] = {}
        self.back: dict[NodeId, int] = {}
        self.owed: dict[str, int] = {}
        self.placed: set[VmName] = set()
        self.spoken: set[tuple[NodeId, VmName]] = set()
        self.leased: dict[NodeId, Daemon] = {}


class Rule:
    """A checker. It overrides the methods that it needs, and each returns the first violation, or None."""

    def __init__(self, records: Records) -> None:
        self.records = records
        self.world = records.world

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Check the cluster after an event. `able` holds the state of each daemon that has no unprocessed events."""
        return None

    def check_action_issued(self, machine: Machine, action: TicketedAction) -> str | None:
        """Check an action when the daemon issues it."""
        return None

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        """Check an action immediately before it takes effect on this machine."""
        return None

    def check_after_conf_change(self, machine: Machine, action: TicketedAction, before: ConfigId) -> str | None:
        """Check an action that has changed corosync.conf. `before` is the id of the file before the action."""
        return None

    def check_vm_created(self, node: NodeId, action: StartVm) -> str | None:
        """Check the start of a VM when the hypervisor has answered."""
        return None

    def check_message_decided(self, node: NodeId, message: Message) -> str | None:
        """Check a message when the core decides to send it."""
        return None

    def check_message_sent(self, node: NodeId, message: Message) -> str | None:
        """Check a message that corosync has accepted."""
        return None

    def check_power_loss(self, node: NodeId, how: str) -> str | None:
        """Check a machine immediately before its watchdog, a fence agent or its own shutdown takes its power."""
        return None


class VmRule(Rule):
    """A checker of a cluster with VMs."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        assert self.world.vm_world is not None
        self.vm_world = self.world.vm_world


# -- Ends the allowances for which a checker learns from the core that the work is in progress.
#
# The time counts only while no fault prevents the work.


BREAK_MS = 2500
"""An allowance ends when no check has used it for this time. A single check may skip a daemon that has unread events."""
VIOLATIONS = {
    Allowance.DUTY_UNKNOWN: "node {node} still does not know the state of its {what}",
    Allowance.ADDRESS_KEPT: "node {node} keeps {what} outside a quorate view, or fails to remove it",
    Allowance.SECOND_INSTANCE: "{what} still runs on node {node} beside its other instance",
    Allowance.NO_LEASE: "{what} still runs on node {node} without a lease",
}


class Allowances:
    """Records the first and the last time of each allowance that is in use. `expired` is the first violation, or None."""

    def __init__(self, heap: Heap) -> None:
        self.heap = heap
        self.used: dict[tuple[Allowance, NodeId, str], tuple[int, int]] = {}
        self.expired: str | None = None

    def record_use(self, allowance: Allowance, node: NodeId, what: str) -> None:
        """Record that the current check passes only because of this allowance."""
        now = self.heap.now
        limit_ms = LIMIT_MS[allowance]
        first, last = self.used.get((allowance, node, what), (now, now))
        first = first if now <= last + BREAK_MS else now
        self.used[allowance, node, what] = first, now
        if now > first + limit_ms and self.expired is None:
            self.expired = f"{VIOLATIONS[allowance].format(node=node, what=what)} after {limit_ms} ms"
