"""Checks what `disarm` promises (safety rule 38): nothing moves, and a node that has stood down leaves its VMs alone."""

from dataclasses import replace

from corolistener.core.model import arming
from corolistener.core.model.later import with_fields
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.migration import outside
from corolistener.core.model.migration.belongings import with_copy
from corolistener.core.model.rows import Ledger, Placed, Version
from corolistener.core.protocol.actions import Fence, KillNode, StartVm, StopVm, SuspendVm, TicketedAction
from corolistener.core.protocol.messages import Hello, Message
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.executions import Interval
from corolistener.sim.machine.machines import Machine

LATE_MS = 1000
"""An action may take effect this long after the core has decided on it."""


class Exemptions:
    """The nodes whose VMs need no lease: those that have announced in the newest committed term that they stand down."""

    def __init__(self) -> None:
        self.terms: dict[Version, set[NodeId]] = {}

    def record_announcements(self, version: Version, ledger: Ledger) -> None:
        """Record the announcements of a term. The master's row about a node that missed `arm` exempts nothing."""
        notices = ((node, arming.notice_of(row)) for node, row in ledger.known.items() if row.later)
        if nodes := {node for node, notice in notices if notice is not None and notice.token}:
            self.terms.setdefault(replace(version, index=0), nodes)

    def is_exempt(self, committed: Version, each: Interval) -> bool:
        return bool(self.terms) and each.node in self.terms.get(replace(committed, index=0), ())


def _decided_part(row: Placed) -> Placed:
    """Return the row without its mark and its copy, which only record what a user or a guest has done."""
    return replace(row, vm=with_copy(outside.with_mark(row.vm, None), None), later=with_fields(row.later, series=""))


class DisarmChecker(VmRule):
    """Judges by the ledgers on the disks. `since`: when each machine has stored an order, and that it has stood down."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.placements: dict[object, dict[VmName, Placed]] = {}
        self.since: dict[tuple[NodeId, str], int] = {}
        self.seen: dict[NodeId, object] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, machine in self.world.machines.items():
            ledger = machine.memory.ledger
            if ledger.panic is None and not self.since:
                continue
            order = arming.disarm_order_of(ledger.panic)
            self._track_condition(node, "ordered", order is not None)
            self._track_condition(node, "down", _has_stood_down(machine, ledger))
            if order is not None and self.seen.get(node) != machine.memory.version:
                self.seen[node] = machine.memory.version
                rows = {name: _decided_part(row) for name, row in ledger.placements.items()}
                if self.placements.setdefault(ledger.panic, rows) != rows:
                    return f"the placements on node {node} have changed while the cluster is disarmed"
            if self._has_condition_lasted(node, "down") and node in able and self._is_watchdog_still_running(node):
                return f"node {node} has stood down, but its watchdog runs"
        return None

    def _track_condition(self, node: NodeId, what: str, holds: bool) -> None:
        if not holds or node in self.records.away or not self.world.machines[node].powered:
            self.since.pop((node, what), None)
        else:
            self.since.setdefault((node, what), self.world.heap.now)

    def _has_condition_lasted(self, node: NodeId, what: str) -> bool:
        """Return whether the disk has shown this for a while, and the daemon has not heard of the end of the order since."""
        daemon = self.world.daemons.get(node)
        now = self.world.heap.now
        if daemon is None or now <= self.since.get((node, what), now) + LATE_MS:
            return False
        s = daemon.pump.core.state
        stored = self.world.machines[node].memory.ledger.panic
        # an action can follow a write before `check_cluster` sees that write
        ordered = arming.disarm_order_of(stored) is not None
        return ordered and s.mode is not Mode.BROKEN and s.replica.ledger.panic == stored

    def _is_watchdog_still_running(self, node: NodeId) -> bool:
        """Return whether the watchdog runs, although the node has reported that it could stop it."""
        watchdog = self.vm_world.nodes[node].watchdog
        notice = arming.notice_of(self.world.machines[node].memory.ledger.known[node])
        stopped = notice is not None and notice.step == arming.DOWN
        return stopped and watchdog.armed and self.world.heap.now > watchdog.armed_at + LATE_MS

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if isinstance(action, Fence | KillNode | StartVm) and self._has_condition_lasted(machine.id, "ordered"):
            return f"{type(action).__name__} on node {machine.id} while the cluster is disarmed"
        if isinstance(action, SuspendVm | StopVm) and self._has_condition_lasted(machine.id, "down"):
            row = machine.memory.ledger.placements.get(action.name)
            here = row is not None and row.node == machine.id and not row.to and action.name not in self.vm_world.users.doubled
            if here and not self.world.daemons[machine.id].pump.core.state.departure.halting:
                return f"{type(action).__name__}({action.name}) on node {machine.id}, which has stood down"
        return None

    def check_message_sent(self, node: NodeId, message: Message) -> str | None:
        """Check that a node which has stood down does not announce its timeouts. A restarted daemon would stand down by this
        disk, while the others rely on the timeouts of this Hello."""
        machine = self.world.machines[node]
        if isinstance(message, Hello) and arming.KEY not in dict(message.later) and self._has_condition_lasted(node, "down"):
            return f"node {machine.id} announces its timeouts, although its disk says that it has stood down"
        return None


def _has_stood_down(machine: Machine, ledger: Ledger) -> bool:
    row = ledger.known.get(machine.id)
    return row is not None and row.boot == f"boot-{machine.id}-{machine.boot}" and arming.has_stood_down(row, ledger.panic)
