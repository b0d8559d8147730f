"""The rule of each request about one VM: the master's answer, and how the ledger shows it."""

from typing import assert_never

from corolistener.core.ledger import member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.model.migration import moves, outside
from corolistener.core.model.rows import Placed, Rows
from corolistener.core.model.wish import Goal
from corolistener.core.operators import move_requests, start_requests, stop_requests, vm_guards
from corolistener.core.operators.overcommit import Admission
from corolistener.core.operators.pending import Refusal, Unconfirmed
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import eligibility, storage
from corolistener.core.protocol import commands, unmanaged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.requests import (
    CancelRequest,
    ForgetRequest,
    MoveRequest,
    PolicyRequest,
    RestartRequest,
    StartRequest,
    StopRequest,
    VmRequest,
)
from corolistener.core.recovery import voluntary
from corolistener.ids import NodeId, VmName


def decide_request(s: OperatorsScope, request: VmRequest, by: str, admission: Admission) -> tuple[Rows, NodeId]:
    """Return the ledger change for a request, and the affected node. Raises Refusal."""
    row = _require_changeable_row(s, request)
    others: list[Placed] = []
    match request:
        case StartRequest():
            row = start_requests.decide_start(s, row, request, admission)
        case MoveRequest(to=to, job=outside.RETURN):
            row = start_requests.decide_return_to_cluster(s, row, to, admission)
        case MoveRequest(to=to, job=job) if job:
            row, *others = move_requests.follow_user_migration(s, row, to, job, admission)
        case MoveRequest(live=False):
            row, *others = _decide_relocation(s, row, request, admission)
        case MoveRequest(to=to, live=live):
            row, *others = _decide_move(s, row, to, live, admission)
        case StopRequest():
            row = stop_requests.decide_stop(s, row, request)
        case RestartRequest():
            row = stop_requests.decide_restart(s, row, request, admission)
        case CancelRequest(stop=True):
            row = stop_requests.decide_cancel_stop(s, row)
        case CancelRequest():
            return Rows(placed=(_decide_cancel_migration(s, row, by),)), row.node
        case ForgetRequest():
            return _decide_forget(s, row, by), row.node
        case PolicyRequest():
            raise AssertionError("only the VM's node writes a policy")
        case _:
            assert_never(request)
    s.planning.cancel_back_off(request.name)  # runs after the checks, because a refused request must not end the VM's back-off
    return Rows(placed=(row, *others)), row.to or row.node


def _require_changeable_row(s: OperatorsScope, request: VmRequest) -> Placed:
    """Return the row of the requested VM. Raises Refusal if the VM is unknown, or if the request must not change it now."""
    row = s.replica.ledger.placements.get(request.name)
    if row is None:
        raise _unknown_vm_refusal(s, request.name)
    if refusal := vm_guards.find_refusal(s, request, row):
        raise refusal
    return row


def _unknown_vm_refusal(s: OperatorsScope, name: VmName) -> Refusal:
    for node in s.group.present:
        report = s.group.peers[node].inventory.by_name.get(name)
        if report is not None and report.unmanaged:
            return start_requests.unmanaged_vm_refusal(s, name, node, report)
    for node in s.group.present:
        if why := dict(s.group.peers[node].inventory.unprotected_named).get(name):
            where = presence.node_name(s, node)
            found = f"it runs on {where}, and is not protected ({why})"
            return Refusal("unknown-vm", f"no protected VM is named {name}: {found}; use virsh there")
    return Refusal(
        "unknown-vm", f"no protected VM is named {name}; see `corolistener vm list`; {unmanaged.adoption_advice(name)}"
    )


def _decide_forget(s: OperatorsScope, row: Placed, by: str) -> Rows:
    """Return the change that removes a VM from the ledger. Raises Refusal if the VM would be adopted again at once."""
    for node in s.group.present:
        report = s.group.peers[node].inventory.instance_of(row.vm)
        if report is not None and not report.unmanaged:
            why = f"{row.vm.name} is on {presence.node_name(s, node)}, and would be adopted again"
            raise Refusal("runs", f"{why}: `{commands.vm_command('set --manage no', row.vm.name)}` lets it go")
    s.out.log(NoteCode.VM_FORGOTTEN, vm=row.vm.name, node=row.node, why=f"asked for by {by}" if by else "asked for")
    return Rows(forgotten=(row.vm.name,))


def _decide_relocation(s: OperatorsScope, row: Placed, request: MoveRequest, admission: Admission) -> tuple[Placed, ...]:
    """Return the rows of a move that is not live. With `force`, the request may concern a move that waits for its guest."""
    others: list[Placed] = []
    if not row.to:
        row, *others = _decide_move(s, row, request.to, False, admission)
    return moves.with_relocation(row, request.force, request.shutdown_ms), *others


def _decide_move(s: OperatorsScope, row: Placed, to: NodeId, live: bool, admission: Admission) -> tuple[Placed, ...]:
    name = row.vm.name
    if not row.on:
        if row.node not in s.group.present and s.replica.ledger.proof_about(row.node) is None:
            where = presence.node_name(s, row.node)
            why = f"{name} does not run, and stays on {where} until that node is back or proven off"
            raise Refusal("not-running", f"{why}; see `corolistener status`")
        mend = commands.vm_command("start --on NODE", name)
        raise Refusal("not-running", f"{name} does not run: `{mend}` starts it elsewhere")
    instance = member_reports.instance_report(s, name, row.node)
    if instance is not None and instance.unmanaged:
        raise start_requests.unmanaged_vm_refusal(s, name, row.node, instance)
    if live and not storage.hangs_for_vm(s, row) and (silent := eligibility.describe_silent_libvirt(s, row.node)):
        raise Refusal("immovable", f"{name} cannot be migrated: {silent}")  # a relocation needs that libvirt too
    if live and (why := voluntary.why_not_migratable(s, row, ordered=True)):
        mend = commands.vm_command("relocate", name)
        raise Refusal("immovable", f"{name} cannot be migrated: {why}; or `{mend}`, which restarts it")
    if to == row.node:
        raise Refusal("there-already", f"{name} is on {presence.node_name(s, to)} already")
    return move_requests.begin_requested_move(s, row, to, live, admission)


def _decide_cancel_migration(s: OperatorsScope, row: Placed, by: str) -> Placed:
    name = row.vm.name
    if not row.to:
        raise Refusal("not-moving", f"{name} is not migrating: it is on {presence.node_name(s, row.node)}")
    if not row.live:
        raise Refusal("not-live", f"{name} is being shut down for a restart elsewhere; only a live migration can be cancelled")
    if not s.config.vms.migration.watched:
        raise Refusal("unsupported", f"the migration of {name} cannot be cancelled: this hypervisor cannot abort a migration")
    return moves.with_cancellation(voluntary.row_after_cancel(s, row), by)


# -- the change in the ledger, as the requesting node sees it (core/operators/grants)


def must_await_commit(s: OperatorsScope, request: VmRequest, row: Placed) -> bool:
    match request:
        case StartRequest() | StopRequest() | RestartRequest() | ForgetRequest():
            return True
        case PolicyRequest(name, policy):
            return policy.managed is False and member_reports.instance_report(s, name, row.node) is not None
        case MoveRequest():
            return wishes.wish_of(s, row) is not None
        case CancelRequest():
            return False
        case _:
            assert_never(request)


def is_in_ledger(s: OperatorsScope, each: Unconfirmed) -> bool:
    row = s.replica.ledger.placements.get(each.request.name)
    if row is None or each.before is None:
        return isinstance(each.request, ForgetRequest | PolicyRequest)
    anew = row.generation != each.before.generation
    match each.request:
        case StartRequest():
            return row.on and not wishes.wants_instance_ended(s, row)
        case StopRequest(force=force):
            return not row.on or _has_wish(s, row, Goal.STOP, force)
        case RestartRequest(force=force):
            return anew or _has_wish(s, row, Goal.RESTART, force)
        case MoveRequest():
            return anew or bool(row.to)
        case ForgetRequest():
            return each.applied and row != each.before  # a user has started the VM, and it was adopted again
        case PolicyRequest() | CancelRequest():
            return False
        case _:
            assert_never(each.request)


def _has_wish(s: OperatorsScope, row: Placed, goal: Goal, force: bool) -> bool:
    wish = wishes.wish_of(s, row)
    return wish is not None and wish.goal is goal and wish.force == force
