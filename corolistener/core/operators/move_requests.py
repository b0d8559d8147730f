"""The master's answers to requests that move running VMs: `vm migrate`, `vm relocate` and `balance`."""

from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.model import needs
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Placed, Rows
from corolistener.core.operators import remedies
from corolistener.core.operators.overcommit import Admission
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import choices, inputs, storage
from corolistener.core.protocol import commands
from corolistener.core.protocol.requests import BalanceRequest
from corolistener.core.recovery import hold_off, home_marks, migration, voluntary
from corolistener.core.recovery.agenda import Agenda, agenda_of
from corolistener.ids import NodeId, VmName


def begin_requested_move(
    s: OperatorsScope, row: Placed, to: NodeId, live: bool, admission: Admission, by_user: bool = False
) -> tuple[Placed, ...]:
    """Return the rows that move a VM, and the VMs of its node that must be together with it. Raises Refusal.

    `live` is about the named VM. The others always migrate live, because the operator has not asked for their restart.
    `by_user`: a user has begun this migration, and may have begun those of the others too.
    """
    name = row.vm.name
    others = inputs.together_vms_on_same_node(s, row)
    taken = [each for each in others if not (by_user and _is_already_heading_to(s, each, to))]
    _require_movable(s, name, taken)
    if to:
        vms = [
            inputs.vm_with_migration_needs(s, row, by_user) if live else row.vm,
            *(inputs.vm_with_migration_needs(s, each) for each in others),
        ]
        stopped = () if live else inputs.vms_with_instance(s, [row])
        if why := inputs.why_vms_do_not_fit(s, vms, to, stopped=stopped):
            what = f"{name} with its group" if others else name
            raise Refusal("no-room", f"{what} does not fit on {presence.node_name(s, to)}: {why}; {remedies.ANOTHER_NODE}")
        admission.check_move(row, to, others)
    else:
        planned = migration.choose_other_node(s, row, live, others)
        if planned.owed:
            why = inputs.format_refusals(planned.owed[0].refusals)
            raise Refusal("no-room", f"no other node takes {name}: {why}; {remedies.advice_without_target(s, row.node)}")
        if others:  # they may be linked only by a VM on another node, and then be planned separately
            return begin_requested_move(s, row, planned.placements[0].node, live, admission)
        admission.check_move(row, planned.placements[0].node)
        to = choices.log_chosen_node(s.out, planned.placements[0], "ordered")
    return tuple(
        home_marks.with_operator_hold(s, migration.begin_move(s, each, to, live or each is not row)) for each in (row, *taken)
    )


def _require_movable(s: OperatorsScope, name: VmName, companions: list[Placed]) -> None:
    for each in companions:
        if why := voluntary.why_not_migratable(s, each, ordered=True):
            free = commands.vm_command("set --together ''", name)
            raise Refusal(
                "immovable", f"{name} must be with {each.vm.name}, which cannot be migrated: {why}; `{free}` parts them"
            )


def _is_already_heading_to(s: OperatorsScope, row: Placed, to: NodeId) -> bool:
    """Return whether a VM is on its way to the node, or a user has begun a migration for which a hook will ask."""
    if row.to:
        return row.to == to
    report = member_reports.instance_report(s, row.vm.name, row.node)
    return report is not None and report.job is not None and not report.job.why


def follow_user_migration(s: OperatorsScope, row: Placed, to: NodeId, job: str, admission: Admission) -> tuple[Placed, ...]:
    """Like `begin_requested_move`, for a migration that a user has begun (safety rule 53). Raises Refusal."""
    if (
        why := migration.why_not_movable_yet(s, row)
        or inputs.why_immovable(s, row, job)
        or _why_cannot_follow_job(s, row, to, job)
    ):
        raise Refusal("refused", why)
    if row.to:
        return (moves.with_job(row, job),)
    first, *others = begin_requested_move(s, row, to, True, admission, by_user=True)
    return moves.with_job(first, job), *others


def _why_cannot_follow_job(s: OperatorsScope, row: Placed, to: NodeId, job: str) -> str:
    report = member_reports.instance_report(s, row.vm.name, row.node)
    instead = f"use `{commands.vm_command('migrate', row.vm.name)}`"
    if report is None or report.job is None or report.job.id != job or to == row.node:
        return f"{presence.node_name(s, row.node)} reports no such migration; try again"
    if not row.on or not migration.can_migrate(report) or report.pause == Pause.ASLEEP.value:
        return "it is not running; resume it first"
    if storage.hangs_for_vm(s, row):
        return "its storage hangs"
    if report.unkept or report.vm.definition != row.vm.definition:
        return f"the other nodes lack its newest definition; {instead}"
    if needs.ties_of(row.vm, needs.TPM_STATE):
        return f"its TPM state has no current copy, and libvirt may delete it; {instead}"
    return ""


def decide_balance(s: OperatorsScope, request: BalanceRequest, by: str) -> Rows:
    """Return the change that begins or cancels an operator's agenda. Raises Refusal."""
    agenda = agenda_of(s.replica.ledger)
    if not request.most:
        if not agenda.by:
            raise Refusal("refused", "there is nothing to cancel: no balance is in progress")
        return Rows(extras=(agenda._replace(moves=agenda.moves[: agenda.begun]).to_row(),))
    if agenda.by:
        raise Refusal("busy", f"a balance by {agenda.by} is in progress; `corolistener balance --cancel` ends it")
    if why := hold_off.why_not_calm(s) or ("an automatic move is in progress" if agenda.begun else ""):
        raise Refusal("busy", f"nothing is balanced now: {why}; repeat the command when that is over")
    moves = voluntary.plan_for_operator(s, request.most).moves
    if not moves:
        raise Refusal("nothing-to-do", "no move would improve the placement")
    return voluntary.accept_operator_agenda(s, Agenda(moves, by or "an operator", request.overcommit))
