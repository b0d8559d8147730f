"""Follows an accepted request about a VM or a drain to its end, and answers "done" or "failed, because".

The node where the request was made decides the result. It reads only the ledger and the members' reports, which every member
has. So the result needs no message of its own, and survives a change of master.
Following a request changes nothing in the cluster.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import assert_never

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.hold.hold_status import may_vm_be_on
from corolistener.core.ledger import copies, member_reports, replication, wishes
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model import arming, needs
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.core.model.wish import Goal
from corolistener.core.operators import node_results, remedies
from corolistener.core.operators.pending import Followed
from corolistener.core.operators.request_progress import (
    NAMED_MOST,
    UNSTORED,
    Done,
    Result,
    is_change_settled,
    track_moves_and_failures,
    why_change_is_missing,
    why_move_hangs,
)
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import holds, inputs, storage
from corolistener.core.protocol import commands
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.messages import Granted
from corolistener.core.protocol.requests import (
    BalanceRequest,
    CancelRequest,
    MaintenanceRequest,
    MoveRequest,
    RestartRequest,
    StartRequest,
    StopRequest,
)
from corolistener.core.recovery import migration
from corolistener.core.vms.shutdowns import IGNORED_MS
from corolistener.ids import Instant, NodeId

FOLLOWED_MOST = 256
"""Limit for the followed requests of one node. A request stays here even if its client has disconnected."""
REPLACED = "a later command or a start by hand has replaced this one"
LATE_END = f"{IGNORED_MS // 60_000} minutes"


def record_state_at_grant(s: OperatorsScope, grant: Granted) -> None:
    """Record the state before a granted request, if the operator waits for its result."""
    each = s.requests.followed.get(grant.request)
    if each is None or each.granted_at is not None:
        return
    each.where = grant.where
    each.granted_at = s.replica.version
    if not isinstance(each.request, MaintenanceRequest | BalanceRequest):
        each.before = s.replica.ledger.placements.get(each.request.name)
        each.was_on = each.before is not None and may_vm_be_on(s, each.before)
        each.ran = each.before is not None and _is_running_or_user_paused(s, each.before)
        each.stranded = each.before is not None and bool(storage.failures_affecting_vm(s, each.before.vm, each.before.node))


def answer_finished_requests(s: OperatorsScope, now: Instant) -> Iterable[Instant | None]:
    """Answer the followed requests that have ended or are out of time. Return the deadlines of the other requests."""
    followed = s.requests.followed
    for number, each in list(followed.items()):
        if each.stale_until is not None and now >= each.stale_until:
            each.stale_until = None
        if not each.accepted:
            if number not in s.requests.asked:  # refused, or never answered
                del followed[number]
            continue
        each.forced = each.forced or _has_cut_power(s, each)  # the next daemon of that node does not know it
        node_results.wait_for_new_obstacles(s, each, now)
        each.unheeded = each.unheeded or _why_shutdown_was_given_up(s, each)
        result = _track_result(s, each) if s.quorate and s.replica.open else None
        if result is not None or now >= each.until or len(followed) > FOLLOWED_MOST:
            s.out.emit(_build_answer(number, followed.pop(number), result))
    return [at for each in followed.values() for at in (each.until, each.stale_until, dependencies.reports_settle_at(s))]


def answer_all_as_pending(s: OperatorsScope) -> None:
    """Stop following after an invariant violation. The other members continue the work."""
    for number, each in s.requests.followed.items():
        if each.accepted:
            s.out.emit(_build_answer(number, each, None))
    s.requests.followed.clear()


def _build_answer(number: int, each: Followed, result: Result) -> Answer:
    if isinstance(result, str):
        return Answer(number, True, "failed", (("why", result),))
    if result is None:
        return Answer(number, True, "ok", (("node", str(each.where)), ("pending", "True")))
    if each.forced:
        return Answer(number, True, "ok", (("node", str(result.node)), ("forced", "True")))
    return Answer(number, True, "ok", (("node", str(result.node)),))


def _track_result(s: OperatorsScope, each: Followed) -> Result:
    request = each.request
    if isinstance(request, BalanceRequest):
        result = node_results.balance_result(s, each, request)
    elif isinstance(request, MaintenanceRequest):
        result = node_results.maintenance_result(s, each, request)
    else:
        result = _vm_request_result(s, each, request)
    if isinstance(result, Done):
        # "Done" must outlast a loss of power, so it waits for the commit of the change that shows it.
        each.done_at = each.done_at if each.done_at and is_same_term(each.done_at, s.replica.version) else s.replica.version
        return result if replication.committed_index(s) >= each.done_at.index else None
    each.done_at = None
    if result is None and s.replica.ledger.panic is not None and is_change_settled(s, each):
        return "{}: the work continues after {}".format(*arming.halt_reason_and_remedy(s.replica.ledger.panic))
    return result


# -- one VM


def _vm_request_result(
    s: OperatorsScope, each: Followed, request: StartRequest | StopRequest | RestartRequest | MoveRequest | CancelRequest
) -> Result:
    row = s.replica.ledger.placements.get(request.name)
    if row is None or each.before is None:
        return f"{request.name} is not protected any more"
    if each.unheeded and _has_instance_outlasted_request(s, row, each.before):
        return _unheeded_result(s, each, row)
    if isinstance(request, StopRequest):
        return _stop_result(s, row, each.before)
    if isinstance(request, StartRequest) and _is_running_steadily(s, row):
        return Done(row.node)
    if not is_change_settled(s, each):
        return None
    if row.frozen:
        return remedies.describe_frozen_vm(s, row)
    if isinstance(request, CancelRequest):
        return _cancel_stop_result(s, each, row) if request.stop else _cancel_migration_result(s, each, row)
    if isinstance(request, MoveRequest):
        return _track_move_result(s, each, row, each.before.node)
    if isinstance(request, RestartRequest):
        return _restart_result(s, row, each.before)
    return f"{request.name} was not started: {UNSTORED}" if row == each.before and not row.on else _why_vm_will_not_run(s, row)


def _is_running(s: OperatorsScope, row: Placed) -> bool:
    report = member_reports.instance_report(s, row.vm.name, row.node)
    return row.on and not row.to and report is not None and report.state is VmState.RUNNING


def _is_running_or_user_paused(s: OperatorsScope, row: Placed) -> bool:
    """Return whether the VM runs, or its user has paused it."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    return row.on and not row.to and report is not None and migration.can_migrate(report)


def _is_running_steadily(s: OperatorsScope, row: Placed) -> bool:
    """Return whether the VM runs, and its guest neither sleeps nor may obey an earlier press of its power button."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if report is None or not _is_running(s, row) or report.ending or wishes.wish_of(s, row) is not None:
        return False
    return report.pause != Pause.ASLEEP.value


def _has_cut_power(s: OperatorsScope, each: Followed) -> bool:
    """Return whether the request has ended an instance, and its guest has not shut down."""
    ends = isinstance(each.request, StopRequest | RestartRequest | MoveRequest)
    if not ends or each.before is None or not each.was_on:
        return False
    name = each.before.vm.name
    row = s.replica.ledger.placements.get(name)
    peer = s.group.peers.get(each.before.node)
    if row is None or peer is None:
        return False
    wish = wishes.wish_of(s, row)
    forces = wish is not None and wish.force and _is_running(s, row)
    return forces or (name, each.before.generation) in peer.inventory.forced


def _why_shutdown_was_given_up(s: OperatorsScope, each: Followed) -> str:
    """Return the report of the VM's node that it no longer asks the guest for this request, or ''."""
    if not isinstance(each.request, StopRequest | RestartRequest | MoveRequest) or each.before is None:
        return ""
    name = each.before.vm.name
    if not is_change_settled(s, each) or not member_reports.has_seen_current_row(s, name, each.before.node):
        return ""
    report = member_reports.instance_report(s, name, each.before.node)
    return "" if report is None else report.unheeded


def _has_instance_outlasted_request(s: OperatorsScope, row: Placed, before: Placed) -> bool:
    return row.on and (row.node, row.generation) == (before.node, before.generation)


def _unheeded_result(s: OperatorsScope, each: Followed, row: Placed) -> Result:
    """Fail a request whose guest has not shut down. Wait for its withdrawal, or the master would refuse the next command.

    A master of 0.8.0 withdraws nothing.
    """
    name = row.vm.name
    if (row.to and not row.live) or wishes.wants_instance_ended(s, row):
        if s.pace.last_step < each.until:
            return None
        destroy = f"`{commands.virsh_command('destroy', name)}` on {presence.node_name(s, row.node)}"
        return f"{name} is still on: {each.unheeded}; the command stays in force, and {destroy} cuts the power"
    if isinstance(each.request, StopRequest):
        failure = f"{name} was not stopped"
        force = "stop --force"
        late_end = "if it still shuts down, it stays off"
    elif isinstance(each.request, RestartRequest):
        failure = f"{name} was not restarted"
        force = "restart --force"
        late_end = f"if it shuts down within {LATE_END}, it boots again"
    else:
        failure = f"{name} was not relocated"
        force = f"relocate --force --to {presence.command_argument(s, each.where)}"
        late_end = f"if it shuts down within {LATE_END}, it boots again on {presence.node_name(s, row.node)}"
    remedy = f"`{commands.vm_command(force, name)}` cuts the power"
    report = member_reports.instance_report(s, name, row.node)
    if report is not None and report.state is VmState.SUSPENDED:
        return f"{failure}: {each.unheeded}; {remedy}"
    return f"{failure}: {each.unheeded}; {late_end}; --timeout gives it more time, and {remedy}"


def _stop_result(s: OperatorsScope, row: Placed, before: Placed) -> Result:
    name = row.vm.name
    if not row.on:
        gone = all(member_reports.instance_report(s, name, node) is None for node in s.group.present)
        return Done(row.node) if gone and _is_known_off(s, row) else None
    if (row.node, row.generation) != (before.node, before.generation):
        return f"{name} was not stopped: it was placed on {presence.node_name(s, row.node)} meanwhile"
    if wishes.goal_of(s, row) is not Goal.STOP:
        return f"{name} was not stopped: {REPLACED}"
    return None


def _is_known_off(s: OperatorsScope, row: Placed) -> bool:
    """Return whether a row that says "off" can be trusted."""
    state = node_state_of(s, row.node)
    match state:
        case NodeState.MEMBER:
            return member_reports.is_inventory_complete(s, row.node)
        case NodeState.RESTARTING:
            return False
        case NodeState.HELD | NodeState.PERHAPS_HELD | NodeState.LOST | NodeState.OFF:
            return True
        case _:
            assert_never(state)


def _restart_result(s: OperatorsScope, row: Placed, before: Placed) -> Result:
    if row.generation != before.generation:
        return Done(row.node) if _is_running_steadily(s, row) else _why_vm_will_not_run(s, row)
    if wishes.goal_of(s, row) is Goal.RESTART or row.to or not presence.is_present(s, row.node):
        return _why_vm_will_not_run(s, row)
    return f"{row.vm.name} was not restarted: {REPLACED}"


def _why_move_was_called_off(s: OperatorsScope, each: Followed) -> str:
    if each.where in s.replica.ledger.maintenance:
        return f"{presence.node_name(s, each.where)} has gone into maintenance"
    return "a later command has called the move off"


def _track_move_result(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> Result:
    name = row.vm.name
    track_moves_and_failures(s, each, row, source)
    if row.to:
        return f"{name} was not moved from {presence.node_name(s, source)}: {why}" if (why := why_move_hangs(s, row)) else None
    if row.on and row.node == source and (presence.is_present(s, source) or not each.stranded):
        failures = each.failures.get(name) or [why_change_is_missing(s, each, _why_move_was_called_off(s, each))]
        return f"{name} was not moved from {presence.node_name(s, source)}: {failures[-1]}"
    if _has_migration_lost_memory(s, each, row, source):
        why = "it has ended on the way" if presence.is_present(s, source) else f"{presence.node_name(s, source)} is lost"
        return f"{name} was not migrated: {why}, so it boots on {presence.node_name(s, row.node)}"
    if not _is_running_or_user_paused(s, row):
        return _why_vm_will_not_run(s, row)
    if row.node != each.where and not each.stranded:
        return f"{name} runs on {presence.node_name(s, row.node)}, not on {presence.node_name(s, each.where)}"
    return None if copies.is_restore_pending(s, row) else _group_move_result(s, row, source)


def _has_migration_lost_memory(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> bool:
    """Return whether a live migration has lost the VM's memory."""
    live = isinstance(each.request, MoveRequest) and each.request.live and not each.stranded
    boots = row.on and each.before is not None and row.generation != each.before.generation
    return live and boots and (each.ran or not presence.is_present(s, source))


def _group_move_result(s: OperatorsScope, row: Placed, source: NodeId) -> Result:
    """Return the result for a VM that has arrived. It is done when the VMs that must be with it have left `source` too."""
    left = inputs.together_vms_on_same_node(s, replace(row, node=source))
    if any(each.to for each in left):
        return None
    if left:
        names = ", ".join(each.vm.name for each in left[:NAMED_MOST])
        return f"{row.vm.name} has moved, but not {names} of its group; `corolistener balance` joins them"
    return Done(row.node)


def _cancel_stop_result(s: OperatorsScope, each: Followed, row: Placed) -> Result:
    """A stop is cancelled when the VM's node no longer takes the guest's end for its own doing."""
    if not row.on:
        return f"the stop of {row.vm.name} was not cancelled: it is off by now"
    if wishes.goal_of(s, row) is Goal.STOP:
        return why_change_is_missing(s, each, f"the stop of {row.vm.name} was not cancelled: a later command stops it")
    report = member_reports.instance_report(s, row.vm.name, row.node)
    return None if report is not None and report.ending else Done(row.node)


def _cancel_migration_result(s: OperatorsScope, each: Followed, row: Placed) -> Result:
    name = row.vm.name
    source = each.where
    if row.to and not moves.cancellation_text(row):
        return why_change_is_missing(s, each, f"the migration of {name} was not cancelled: another has begun")
    if row.to:
        return f"the migration of {name} has not ended: {why}" if (why := why_move_hangs(s, row)) else None
    if row.node != source:
        return f"the migration of {name} was not cancelled in time: {name} is on {presence.node_name(s, row.node)}"
    return Done(source) if _is_running_or_user_paused(s, row) else _why_vm_will_not_run(s, row)


def _why_vm_will_not_run(s: OperatorsScope, row: Placed) -> str | None:
    """Return why a VM is not going to run, or None. The planner is asked what the master asks it (core/recovery)."""
    name = row.vm.name
    where = presence.node_name(s, row.node)
    if not row.on:
        return f"{name} was shut down meanwhile"
    if wishes.goal_of(s, row) is Goal.STOP:
        return f"a later command stops {name}"
    if row.to:
        return None
    if not presence.is_present(s, row.node):
        owed = inputs.choose_nodes(s, [row]).owed if s.replica.ledger.proof_about(row.node) is not None else ()
        if not owed:
            return None
        why = f"{name} does not run: {where} is lost, and no node can take it: {inputs.format_refusals(owed[0].refusals)}"
        advice = remedies.advice_to_end_maintenance(s, row.node)
        return f"{why}; {advice}" if advice else why
    if needs.ties_of(row.vm, needs.LAST_DISKS) and member_reports.instance_report(s, name, row.node) is None:
        return f"{name} is not started: {holds.advice_for_tied_vm(row.vm, where, is_up=True)}"
    return _why_given_up_everywhere(s, row)


def _why_given_up_everywhere(s: OperatorsScope, row: Placed) -> str | None:
    """Return the reason if the VM's node has given up, and no untried node can take the VM."""
    peer = s.group.peers.get(row.node)
    where = presence.node_name(s, row.node)
    for trouble in peer.inventory.troubles if peer is not None else ():
        if trouble.name != row.vm.name or row.generation not in (trouble.given_up, trouble.elsewhere):
            continue
        if inputs.choose_nodes(s, [row], (*row.tried, row.node)).owed:
            tried = ", ".join(presence.node_name(s, node) for node in row.tried)
            advice = holds.advice_for_tied_vm(row.vm, where, is_up=True)
            if not advice and commands.MISSING_DISK.search(trouble.why):
                advice = commands.advice_for_missing_disk(row.vm.name, where)
            more = (tried and f"failed to run on {tried}", advice, "the cluster will retry")
            why = f"{trouble.name} does not run: {where}: {trouble.why or 'it does not stay running'}, given up"
            return "; ".join(filter(None, (why, *more)))
    return None
