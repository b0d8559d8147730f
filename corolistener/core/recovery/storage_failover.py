"""Moves VMs away from members on which their storage has failed, if other members reach it (safety rule 31)."""

from corolistener.core.ledger import member_reports, wishes
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal
from corolistener.core.placement import choices, inputs, storage
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery import migration
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms import outages
from corolistener.ids import Instant, NodeId, VmName


def begin_next_moves(s: RecoveryScope, now: Instant) -> dict[VmName, Placed]:
    """Return the rows of the next VMs to move. A VM that no other member can take stays as it is."""
    for node in s.group.present:
        if found := _begin_moves_off_node(s, node, now):
            return found
    return {}


def _begin_moves_off_node(s: RecoveryScope, node: NodeId, now: Instant) -> dict[VmName, Placed]:
    rows = storage.stranded_vms(s, node)
    due = [row for row in rows if _must_move_now(s, row, now)]
    planned = inputs.choose_nodes(s, [row for row in due if _may_migrate_live(s, row)], {node}, live=True)
    names = {each.vm.name for each in planned.placements}
    live = [row for row in due if row.vm.name in names]
    room = migration.free_move_slots(s, [row for row in rows if row.to and row.live])
    cold = [row for row in due if row.vm.name not in names]
    return _plan_and_begin_moves(s, node, cold, len(cold), live=False) or _plan_and_begin_moves(s, node, live, room, live=True)


def _must_move_now(s: RecoveryScope, row: Placed, now: Instant) -> bool:
    """Return whether the VM must move now. A VM without an instance has no memory to lose, so it waits less."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    limit_ms = s.config.vms.storage_ms
    if row.to or row.frozen or (report is not None and (report.unmanaged or report.pause == Pause.USER.value)):
        return False
    if wishes.goal_of(s, row) is Goal.STOP:
        return False
    down = report is None and member_reports.is_inventory_complete(s, row.node)
    return outages.has_outage_exceeded(s, row.vm, row.node, min(limit_ms, outages.NOTICE_MS) if down else limit_ms, now)


def _may_migrate_live(s: RecoveryScope, row: Placed) -> bool:
    """Return whether a live migration can work. It is tried once, because QEMU may fail to reopen the disks.

    A guest with a stale disk must boot again: it has lost writes, and the path may lead to other data by now.
    """
    if any(each.vm for each in storage.failures_affecting_vm(s, row.vm, row.node)):
        return False
    report = member_reports.instance_report(s, row.vm.name, row.node)
    runs = report is not None and report.state is VmState.RUNNING
    return runs and not storage.hangs_for_vm(s, row) and row.vm.name not in s.planning.failed_to


def _plan_and_begin_moves(s: RecoveryScope, node: NodeId, rows: list[Placed], most: int, live: bool) -> dict[VmName, Placed]:
    if not rows or most <= 0:
        return {}
    planned = inputs.choose_nodes(s, rows, {node}, live)
    named = {row.vm.name: row for row in rows}
    for each in planned.owed:
        why = f"its storage has failed; elsewhere: {inputs.format_refusals(each.refusals)}"
        s.log_if_changed(f"stranded-{each.vm.name}", NoteCode.VM_NOT_MOVED, vm=each.vm.name, why=why)
    return {
        each.vm.name: migration.begin_move(s, named[each.vm.name], choices.log_chosen_node(s.out, each, "storage"), live)
        for each in migration.first_placements_with_groups(planned, most)
    }
