"""The table that ends every live move, from one value for each side (moves.md, "Moves").

The values come from the members' reports, so the master and both nodes of the move read the same table.

While both nodes have an instance, one gives way:

- After a failure, the target destroys its suspended instance. One that was last seen arriving gets 3 s first, because it may
  run by now.
- If the guest has run on the target, the source destroys its suspended instance.
- If both run, a user has started one. The instance without the label of its placement is suspended, or the source's if the
  labels are inconclusive. The VM is frozen.

A VM that goes on keeps its generation. The source asks its hypervisor, so its value outlasts a restart of its daemon. A target
whose daemon has restarted vouches for nothing.
"""

from collections.abc import Container
from enum import Enum

from corolistener.core.ledger import member_reports
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, Report, SourceMemory, VmState
from corolistener.core.model.rows import Placed
from corolistener.ids import NodeId


class Source(Enum):
    SENDING = "sending"
    """The migration may still succeed, or nothing certain is reported."""
    KEPT = "kept"
    """The migration has failed. The guest runs, or QEMU has not completed the migration."""
    SENT = "sent"
    """The migration has failed, and the suspended instance may have sent all."""
    GONE = "gone"
    """The node has no instance, or is proven off."""


class Destination(Enum):
    SILENT = "silent"
    """Nothing certain is reported."""
    NEVER_RAN = "never-ran"
    """The node has no instance, and knows that the guest has not run there in this move."""
    EMPTY = "empty"
    """The node has no instance, or is proven off. The guest may have run there."""
    SUSPENDED = "suspended"
    """The instance is incomplete, or waits for its resume."""
    ARRIVED = "arrived"
    """The instance has all memory. It runs, or its user or a job has paused it."""


class Ending(Enum):
    WAIT = "wait"
    AT_SOURCE = "at-source"
    AT_TARGET = "at-target"
    BOOT = "boot"
    """No memory is known to fit the disks."""


ENDINGS = {
    (Source.KEPT, Destination.NEVER_RAN): Ending.AT_SOURCE,
    (Source.KEPT, Destination.EMPTY): Ending.AT_SOURCE,
    (Source.SENT, Destination.NEVER_RAN): Ending.AT_SOURCE,
    (Source.SENT, Destination.EMPTY): Ending.BOOT,
    (Source.GONE, Destination.ARRIVED): Ending.AT_TARGET,
    (Source.GONE, Destination.SUSPENDED): Ending.BOOT,
    (Source.GONE, Destination.NEVER_RAN): Ending.BOOT,
    (Source.GONE, Destination.EMPTY): Ending.BOOT,
}
"""Every other pair waits. While both nodes have an instance, one of them destroys its own (core/vms/targets)."""


def ending_for(source: Source, destination: Destination) -> Ending:
    return ENDINGS.get((source, destination), Ending.WAIT)


def source_state(s: LedgerScope, row: Placed, lost: Container[NodeId] = ()) -> Source:
    """Return the state of the move's source. `lost`: the nodes that are proven to run nothing."""
    if member_reports.has_released_or_is_off(s, row, row.node, lost):
        return Source.GONE
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if report is None or report.state is None or not report.stuck or report.memory is SourceMemory.CHECKING:
        return Source.SENDING
    if report.state is VmState.RUNNING or report.memory is SourceMemory.KEPT:
        return Source.KEPT
    return Source.SENT


def destination_state(s: LedgerScope, row: Placed, lost: Container[NodeId] = ()) -> Destination:
    """Return the state of the move's target. `lost`: the nodes that are proven to run nothing."""
    if member_reports.has_released_or_is_off(s, row, row.to, lost):
        return Destination.NEVER_RAN if has_never_run_on_target(s, row) else Destination.EMPTY
    report = member_reports.instance_report(s, row.vm.name, row.to)
    if report is None or report.state is None:
        return Destination.SILENT
    return Destination.ARRIVED if _has_arrived(row, report) else Destination.SUSPENDED


def has_never_run_on_target(s: LedgerScope, row: Placed) -> bool:
    """Return whether the target vouches for that."""
    if not row.live or row.to not in s.group.present:
        return False
    return row.vm.name in s.group.peers[row.to].inventory.unresumed


def has_run_on_target(row: Placed, there: Report) -> bool:
    """Return whether the VM is known to have run on the target, so that the source's memory and state are outdated."""
    return there.state is VmState.RUNNING or (there.has_run and bool(moves.user_job_of(row)))


def _has_arrived(row: Placed, there: Report) -> bool:
    """Return whether the target's instance has all its memory. An incomplete instance is BUSY too. A pause is its user's only
    after the last page."""
    if there.pause == Pause.USER.value:
        return row.live and there.generation == row.generation
    return has_run_on_target(row, there) and (there.state is VmState.RUNNING or there.pause == Pause.BUSY.value)
