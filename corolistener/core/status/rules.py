"""What operators see of the placement rules: the VMs that break them, and what `corolistener balance` would do."""

from collections import Counter
from collections.abc import Iterable

from corolistener.answers.vms import Balance, Load, Wishes
from corolistener.core.model import preferences
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.placement import breaches, inputs
from corolistener.core.placement.balance import Rebalancing
from corolistener.core.placement.breaches import Breach
from corolistener.core.recovery import hold_off, voluntary
from corolistener.core.recovery.agenda import agenda_of
from corolistener.core.status import failover, tolerance
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId, VmName


def describe_preferences(row: Placed, found: Iterable[Breach]) -> Wishes:
    """Return where a VM would like to run. `found`: the rules against which it runs."""
    scores, failback = preferences.preferences_of(row.vm)
    marks = row.later.marks
    return {
        "prefer": [{"node": node, "score": scores[node]} for node in sorted(scores, key=lambda node: -scores[node])],
        "failback": failback,
        "home": marks.home if marks.home not in (0, row.node) else None,
        "held": marks.held,
        "failed_moves": marks.failures,
        "breaches": [{"rule": each.rule, "other": each.other} for each in found],
    }


def breaches_by_vm(s: StatusScope) -> dict[VmName, list[Breach]]:
    """Return the VMs that run against a rule. A moving VM counts as arrived, and the VMs of lost nodes do not count."""
    rows = (row for row in s.replica.ledger.placements.values() if breaches.has_placement_rule(row.vm))
    return breaches.find_breaches(
        (row.vm, row.to or row.node) for row in rows if row.on and s.group.is_member_or_pending(row.node)
    )


def _placements_after_moves(s: StatusScope, to: dict[VmName, NodeId]) -> list[tuple[Vm, NodeId]]:
    rows = s.replica.ledger.placements.items()
    return [
        (row.vm, to.get(name, row.to or row.node)) for name, row in rows if row.on and s.group.is_member_or_pending(row.node)
    ]


def preview_balance(s: StatusScope, most: int) -> Balance:
    """Return the rest of an operator's agenda, or else a new plan. Raises RequestRefused without quorum or an open ledger."""
    failover.refuse_without_ledger(s)
    agenda = agenda_of(s.replica.ledger)
    plan = (
        Rebalancing(agenda.moves if agenda.by else (), more=False)
        if agenda.by or not most
        else voluntary.plan_for_operator(s, most)
    )
    after = _placements_after_moves(s, {name: each.to for each in plan.moves for name, _ in each.vms})
    return {
        "moves": [
            {"vm": name, "from": source, "to": each.to, "step": step, "cause": each.cause}
            for step, each in enumerate(plan.moves, 1)
            for name, source in each.vms
        ],
        "more": plan.more,
        "by": agenda.by,
        "waits": "" if agenda.begun else hold_off.why_not_calm(s),
        "misplaced": sorted(breaches.find_breaches(after)),
        "loads": _loads_before_and_after(s, after),
        "overcommits": bool(plan.moves)
        and not agenda.by
        and not tolerance.is_kept_after(s, voluntary.rows_after_moves(s, plan.moves)),
    }


def _loads_before_and_after(s: StatusScope, after: list[tuple[Vm, NodeId]]) -> list[Load]:
    used = Counter[NodeId](), Counter[NodeId]()
    for counter, there in zip(used, (_placements_after_moves(s, {}), after), strict=True):
        for vm, node in there:
            counter[node] += vm.memory_kib
    usable = {each.node: each.usable_kib for each in inputs.nodes_taking_vms(s) if each.usable_kib > 0}
    return [
        {"node": node, "before": 100 * used[0][node] // kib, "after": 100 * used[1][node] // kib}
        for node, kib in usable.items()
    ]
