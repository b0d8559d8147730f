"""The master removes a wish when the VM's node has fulfilled it or given it up, or is proven off (safety rule 50)."""

from dataclasses import replace
from typing import assert_never

from corolistener.core.ledger import member_reports, wishes
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import NodeId, VmName


def rows_of_fulfilled_wishes(s: RecoveryScope, lost: set[NodeId]) -> dict[VmName, Placed]:
    """Return the new rows of the VMs whose wish has ended. `lost`: the nodes that are proven to run nothing."""
    found = {}
    for name in sorted(s.replica.ledger.wished):
        row = s.replica.ledger.placements[name]
        wish = wishes.wish_of(s, row)
        if wish is not None and (after := _row_after_wish(s, row, wish, lost)) is not None:
            found[name] = wishes.without_wish(after)
    return found


def _row_after_wish(s: RecoveryScope, row: Placed, wish: Wish, lost: set[NodeId]) -> Placed | None:
    """Return the row after the wish, or None while the wish lasts."""
    name = row.vm.name
    if row.node in lost and wish.goal is Goal.STOP:
        return row.stopped_in_absence()
    if row.node in lost:
        return replace(row, on=True)
    if row.node not in s.group.present or not member_reports.has_seen_current_row(s, name, row.node):
        return None
    peer = s.group.peers[row.node]
    if peer.disallowed or not peer.inventory.complete:
        return None
    report = member_reports.instance_report(s, name, row.node)
    if report is not None:
        return row if _leaves_nothing_to_do(report, wish) else None
    if name in peer.inventory.saved:
        return replace(row, on=False)  # a boot would discard the memory that a user has saved meanwhile
    if name in peer.inventory.ended:
        return None  # the node withdraws this report when the wish is committed
    return _row_without_instance(row, wish.goal)


def _leaves_nothing_to_do(report: Report, wish: Wish) -> bool:
    if wish.ends and report.unheeded:
        return True
    if wish.ends:
        return report.state is VmState.RUNNING and not wish.applies_to_instance(report.generation, report.ending)
    if report.state is VmState.SUSPENDED:
        return report.pause not in (Pause.USER.value, Pause.OTHER.value)
    return report.state is VmState.RUNNING and report.pause != Pause.ASLEEP.value


def _row_without_instance(row: Placed, goal: Goal) -> Placed:
    match goal:
        case Goal.RUN:
            return row
        case Goal.STOP:
            return replace(row, on=False)
        case Goal.RESTART:
            return replace(row, generation=row.generation + 1, tried=())
        case _:
            assert_never(goal)
