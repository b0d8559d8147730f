"""How the master decides `vm stop`, its cancellation, and `vm restart`.

The last command wins, also if a daemon restarts or the host dies (safety rule 50). core/vms/shutdowns carries a stop out.

- `vm start` calls a stop off, and waits until the guest has booted again, or has ignored the button for the whole timeout. The
  cluster cannot see a shutdown that was begun with virsh or in the guest, so `vm start` then only reports a running VM.
- While the host's libvirt does not answer, only a forced stop can be cancelled. A VM that has stopped meanwhile boots again.
- A VM that is being stopped does not migrate. `vm relocate` replaces the stop, and `--manage no` deletes it. `virsh suspend`
  does neither: the guest is resumed.
- A stop waits for a job that has paused the guest. It also waits during a panic or a disarm, and while the ledger cannot be
  stored. A disarmed host that shuts down resumes no paused guest.
- A stop or restart without `force` fails if the guest has not shut down in its time, or cannot be asked.
"""

from dataclasses import replace

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.hold.hold_status import may_vm_be_on
from corolistener.core.ledger import member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.model import need_texts, needs
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal
from corolistener.core.operators import start_requests
from corolistener.core.operators.overcommit import Admission
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import storage
from corolistener.core.protocol import commands
from corolistener.core.protocol.requests import RestartRequest, StartRequest, StopRequest


def decide_stop(s: OperatorsScope, row: Placed, request: StopRequest) -> Placed:
    """Return the row that stops the VM."""
    if _may_be_running(s, row):
        return wishes.with_wish(s, row, Goal.STOP, request.force, request.shutdown_ms)
    if row.on and node_state_of(s, row.node) is NodeState.OFF:
        return wishes.without_wish(row).stopped_in_absence()
    return replace(wishes.without_wish(row), on=False)


def decide_cancel_stop(s: OperatorsScope, row: Placed) -> Placed:
    """Return the row without its stop. Raises Refusal."""
    name = row.vm.name
    has_ended = not row.to and member_reports.has_seen_current_row(s, name, row.node) and _has_no_instance(s, row)
    if not row.on or has_ended:
        raise Refusal("not-running", f"{name} does not run; `{commands.vm_command('start', name)}` starts it")
    wish = wishes.wish_of(s, row)
    if wish is None or wish.goal is not Goal.STOP:
        raise Refusal("nothing-to-do", f"{name} is not being stopped")
    unknown = row.node in s.group.present and not member_reports.is_inventory_complete(s, row.node)
    if unknown and not wish.force:  # a forced stop would cut the power as soon as the hypervisor answers
        why = f"the hypervisor of {presence.node_name(s, row.node)} does not answer, so {name} may be off already"
        raise Refusal("busy", f"{why}; its power is not cut meanwhile; ask again")
    return wishes.without_wish(row)


def _has_no_instance(s: OperatorsScope, row: Placed) -> bool:
    return (
        member_reports.is_inventory_complete(s, row.node) and member_reports.instance_report(s, row.vm.name, row.node) is None
    )


def _may_be_running(s: OperatorsScope, row: Placed) -> bool:
    if node_state_of(s, row.node) is NodeState.OFF:
        return False
    report = member_reports.instance_report(s, row.vm.name, row.node)
    return may_vm_be_on(s, row) or (report is not None and report.state is not None)


def decide_restart(s: OperatorsScope, row: Placed, request: RestartRequest, admission: Admission) -> Placed:
    """Return the row that restarts the VM. Raises Refusal if it is known that the VM would stay down."""
    name = row.vm.name
    node = presence.node_name(s, row.node)
    if not _may_be_running(s, row):
        return start_requests.decide_start(s, row, StartRequest(name), admission)
    if disks := needs.ties_of(row.vm, needs.LAST_DISKS):
        mend = f"correct the disks with `{commands.virsh_command('edit', name)}` on {node}"
        raise Refusal(
            "disks", f"{name} would not start again, because its definition lacks {need_texts.join_needs(disks)}: {mend}"
        )
    if any(not each.vm for each in storage.failures_affecting_vm(s, row.vm, row.node)):
        mend = f"`{commands.vm_command('relocate', name)}` restarts it on another node"
        raise Refusal("no-room", f"{name} would not start again, because its storage has failed on {node}: {mend}")
    return wishes.with_wish(s, row, Goal.RESTART, request.force, request.shutdown_ms)
