"""Where a VM may boot after a move in which its memory was lost (moves.md, "Moves").

The planner gives no other node a VM with data that only its node has (`needs.ties_of`). But it has chosen the target of a move
earlier, and perhaps for a live migration, which would have carried that data.
"""

from corolistener.core.ledger import member_reports
from corolistener.core.model import needs
from corolistener.core.model.migration import moves
from corolistener.core.model.rows import Placed
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms import move_table


def has_node_bound_data(row: Placed) -> bool:
    """Return whether it matters to the VM's data on which node it boots."""
    return bool(needs.ties_of(row.vm) or needs.state_kinds_of(row.vm))


def may_boot_on_target(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the target has the VM's data. The source must have no instance, or be proven off."""
    if not has_node_bound_data(row) or has_source_deleted_tpm_state(s, row):
        return True
    if row.node in s.group.present and move_table.has_never_run_on_target(s, row):
        return False  # the source's files are newer than any copy, and QEMU writes the variables only when it resumes
    return not needs.ties_of(row.vm) or _is_handed_over(s, row)


def has_source_deleted_tpm_state(s: RecoveryScope, row: Placed) -> bool:
    """Return whether only the target is known to have the TPM state.

    A completed migration deletes it on a source with a libvirt before 8.9, and for a transient VM.
    """
    if not needs.ties_of(row.vm, needs.TPM_STATE) or not _is_handed_over(s, row):
        return False
    return row.vm.name not in s.group.peers[row.node].inventory.tpm_kept


def _is_handed_over(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the migration was complete. Only then does the source undefine the VM, which outlasts its daemon."""
    if not row.live or row.node not in s.group.present:
        return False
    reported = row.vm.name in s.group.peers[row.node].inventory.migrated
    succeeded = reported and not moves.user_job_of(row)
    return succeeded or row.node not in member_reports.nodes_with_dormant_vm(s, row)
