"""Finds another node for a VM that its node cannot keep running."""

from dataclasses import replace

from corolistener.core.ledger import member_reports, wishes
from corolistener.core.model.rows import Placed
from corolistener.core.placement import choices, inputs
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery.migration import AGAIN_MS, begin_move
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, VmName


def relocate_failing_vm(s: RecoveryScope, now: Instant) -> dict[VmName, Placed]:
    """Return a new placement for a VM that keeps failing on its node.

    If the VM has failed on all nodes, the VM stays on its current node, and that node tries to start it again later."""
    rows = s.replica.ledger.placements
    for node in s.group.present:
        for trouble in s.group.peers[node].inventory.troubles:
            row = rows.get(trouble.name)
            if row is None or row.node != node or not row.relocatable or wishes.wants_instance_ended(s, row):
                continue
            if (
                trouble.elsewhere == row.generation
                and (anew := _move_after_failed_resumes(s, row, trouble.why, now)) is not None
            ):
                return {trouble.name: anew}
            if trouble.given_up != row.generation:
                continue
            if (
                member_reports.has_released_vm(s, row, node)
                and (anew := _place_elsewhere_or_retry(s, row, trouble.why, now)) is not None
            ):
                return {trouble.name: anew}
    return {}


def _move_after_failed_resumes(s: RecoveryScope, row: Placed, why: str, now: Instant) -> Placed | None:
    """Return a ledger row that relocates a VM after failed resumes. Return None if the VM fits on no untried node."""
    tried = (*row.tried, row.node)
    planned = inputs.choose_nodes(s, [row], tried)
    if planned.placements:
        return replace(
            begin_move(s, row, choices.log_chosen_node(s.out, planned.placements[0], "given-up"), live=False), tried=tried
        )
    s.log_if_changed(
        f"failing-{row.vm.name}",
        NoteCode.VM_NOT_MOVED,
        vm=row.vm.name,
        why=f"{why}; elsewhere: {inputs.format_refusals(planned.owed[0].refusals)}",
    )
    s.planning.retry_at.setdefault(row.vm.name, Instant(now + AGAIN_MS))
    return None


def _place_elsewhere_or_retry(s: RecoveryScope, row: Placed, why: str, now: Instant) -> Placed | None:
    """Return the row that starts a given-up VM on another node, or again on its own after a back-off; None to wait."""
    tried = (*row.tried, row.node)
    generation = row.generation + 1
    planned = inputs.choose_nodes(s, [row], tried)
    if planned.placements:
        to = choices.log_chosen_node(s.out, planned.placements[0], "given-up")
        s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=to, was=row.node, generation=generation, why=why)
        return replace(row, node=to, generation=generation, tried=tried)
    s.log_if_changed(
        f"failing-{row.vm.name}",
        NoteCode.VM_NO_ROOM,
        vm=row.vm.name,
        why=f"{why}; elsewhere: {inputs.format_refusals(planned.owed[0].refusals)}",
    )
    if row.vm.name not in s.planning.retry_at:
        s.planning.retry_at[row.vm.name] = Instant(now + AGAIN_MS)
    if not _check_fits_again(s, row) and now < s.planning.retry_at[row.vm.name]:
        return None
    del s.planning.retry_at[row.vm.name]
    s.planning.unfit.pop(row.vm.name, None)
    return replace(row, generation=generation, tried=())


def _check_fits_again(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the VM's node has got something that it lacked during this back-off, such as an active pool."""
    if inputs.why_vm_does_not_fit(s, row.vm, row.node):
        s.planning.unfit[row.vm.name] = row.generation
        return False
    return s.planning.unfit.get(row.vm.name) == row.generation
