"""Operator requests about VMs and nodes: any node accepts them, and the master or the VM's node carries them out."""

from dataclasses import replace
from typing import assert_never

from corolistener.core.fencing import drill_results
from corolistener.core.ledger import member_reports
from corolistener.core.mastership import ability, database, health
from corolistener.core.membership import presence
from corolistener.core.membership.facts import CorosyncGone, MasterChanged, ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.levels import REPORTS_SINCE
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import EMPTY, Placed, Rows
from corolistener.core.operators import fence_requests, maintenance, move_requests, policies, results, start_requests
from corolistener.core.operators.overcommit import Admission, Judge
from corolistener.core.operators.pending import Followed, Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import inputs, storage
from corolistener.core.protocol import commands
from corolistener.core.protocol.actions import Answer, EditVm, Multicast
from corolistener.core.protocol.events import Outcome, RequestMade, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Granted, Refused, RequestForwarded
from corolistener.core.protocol.open_requests import level_needed, unknown_to_some, unreachable
from corolistener.core.protocol.outbox import Owner
from corolistener.core.protocol.requests import (
    AcceptLossRequest,
    BalanceRequest,
    CancelRequest,
    DrillRequest,
    FenceRequest,
    FollowedRequest,
    ForgetRequest,
    MaintenanceRequest,
    MoveRequest,
    OperatorRequest,
    PolicyRequest,
    ServiceRequest,
    StartRequest,
    StopRequest,
)
from corolistener.core.recovery import migration, voluntary
from corolistener.core.recovery.planning import REPORT_LAG_MS
from corolistener.ids import Instant, NodeId, Ticket, VmName

QUEUE_MOST = 64
VmRequest = StartRequest | StopRequest | MoveRequest | PolicyRequest | ForgetRequest


def asked(s: OperatorsScope, event: RequestMade, now: Instant) -> None:
    """Send an operator request from this node to all members. Refuse the request if there is no quorum or no master."""
    if refusal := unreachable(event.request, s.quorate, s.elected.master):
        s.out.do(refusal)
        return
    level, what = level_needed(event.body)
    if s.group.level < level:
        s.out.do(unknown_to_some(event.request, what))
        return
    if isinstance(event.body, PolicyRequest) and (why := policies.would_erase(s, event.body.name)):
        s.out.do(Answer(event.request, True, "refused", (("why", why),)))
        return
    if isinstance(event.body, AcceptLossRequest) and s.group.level < REPORTS_SINCE:
        # Older members cannot read the request. It must still work, or the service could stay down in the middle of an upgrade.
        accepted = s.role.acting and database.overrulable(s)
        database.overrule(s, event.by, now)
        why = "some members run an earlier release, so ask on the master"
        s.out.do(Answer(event.request, True, "ok", ()) if accepted else Answer(event.request, True, "refused", (("why", why),)))
        return
    if event.wait_ms is not None and isinstance(event.body, FollowedRequest):
        until = Instant(now + event.wait_ms)
        stale_until = min(until, Instant(now + REPORT_LAG_MS))  # or a short timeout would turn a failure into "pending"
        s.requests.followed[event.request] = Followed(event.body, until, stale_until=stale_until)
    s.requests.asked.send(
        RequestForwarded(event.request, event.body, event.by), Instant(now + s.config.timing.request_ms), s.out
    )


def answered(s: OperatorsScope, message: Granted | Refused) -> None:
    """Pass an answer to the operator who made the request at this node."""
    if message.node != s.me:
        return
    match message:
        case Granted(where=where, warning=warning):
            warned = (("warning", warning),) if warning else ()
            if not results.accepted(s, message.request, where, warned):
                s.requests.asked.answer(message.request, "ok", (("node", str(where)), *warned) if where else (), s.out)
        case Refused(code=code, why=why):
            s.requests.asked.answer(message.request, code, (("why", why),), s.out)
        case _:
            assert_never(message)


# -- delivered requests


def delivered(s: OperatorsScope, sender: NodeId, message: RequestForwarded, now: Instant) -> None:
    """Handle a delivered request. The VM's node executes stop, resume and edit requests. The master queues the others."""
    request = message.body
    _noticed(s, message, now)
    if row := _left_to_its_node(s, request):
        if row.node == s.me:
            _here(s, sender, message, row, now)
        return
    if s.elected.master != s.me:
        return
    if (sender, message) in s.requests.queue:  # a leaving node repeats its request until the ledger has it
        return
    if not s.role.acting or len(s.requests.queue) >= QUEUE_MOST:
        why = "the master is not allowed to act at the moment" if not s.role.acting else "too many requests are queued"
        s.out.do(Multicast(Refused(sender, message.request, "busy", f"{why}; ask again in a moment")))
    else:
        s.requests.queue.append((sender, message))


def _noticed(s: OperatorsScope, message: RequestForwarded, now: Instant) -> None:
    """Do what every member does about a request."""
    request = message.body
    if request == ServiceRequest():
        ability.clear(s)
    if isinstance(request, AcceptLossRequest):
        database.overrule(s, message.by, now)
    if isinstance(request, PolicyRequest):
        voluntary.policy_changes(s, request, now)


def _left_to_its_node(s: OperatorsScope, request: OperatorRequest) -> Placed | None:
    """Return the VM's row if the VM's node must carry out the request, and None if the master must."""
    if isinstance(request, StopRequest | PolicyRequest) or (isinstance(request, StartRequest) and _sleeps(s, request)):
        row = s.replica.ledger.placements.get(request.name)
        if row is not None and row.node in s.group.present and s.replica.ledger.panic is None and not row.to:
            return row
    return None


def _sleeps(s: OperatorsScope, request: StartRequest) -> bool:
    """Return whether the start request is for a VM that its user has suspended.

    The VM's node handles such a request by resuming the VM. All members get the same result, because they all use the report of
    the VM's node.
    """
    row = s.replica.ledger.placements.get(request.name)
    if row is None or not row.on or row.frozen or request.node not in (NodeId(0), row.node):
        return False
    instance = member_reports.report_of(s, request.name, row.node)
    return instance is not None and instance.pause == Pause.USER.value


def _here(s: OperatorsScope, sender: NodeId, message: RequestForwarded, row: Placed, now: Instant) -> None:
    """Carry out a request about a VM that is placed on this node."""
    match message.body:
        case StopRequest(force=force):
            s.instances.stop(row, force, now)
            s.out.do(Multicast(Granted(sender, message.request, s.me)))
        case StartRequest():
            s.instances.wake(row)
            s.out.do(Multicast(Granted(sender, message.request, s.me)))
        case PolicyRequest(name, policy):
            ticket = s.out.ticket(Owner.REQUESTS)
            s.requests.edits[ticket] = sender, message.request
            s.out.do(EditVm(ticket, name, policy, row.vm.uuid))
        case (
            MoveRequest()
            | CancelRequest()
            | ForgetRequest()
            | MaintenanceRequest()
            | FenceRequest()
            | DrillRequest()
            | ServiceRequest()
            | AcceptLossRequest()
            | BalanceRequest()
        ):
            raise AssertionError(f"only the master handles {message.body}")
        case _:
            assert_never(message.body)


def finished(s: OperatorsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Reply to the operator once a VM policy change has finished. Return False if the ticket belongs to another action."""
    found = s.requests.edits.pop(ticket, None)
    if found is None:
        return False
    if outcome.result is Result.DONE:
        s.out.do(Multicast(Granted(*found, s.me)))
    else:
        why = outcome.why or outcome.result.value
        s.out.do(Multicast(Refused(*found, "failed", why if found[0] == s.me else f"{presence.called(s, s.me)}: {why}")))
    return True


# -- decisions of the master


def next_rows(s: OperatorsScope, judge: Judge, now: Instant) -> Rows:
    """Answer queued requests in order until a request changes the ledger, and return that change."""
    for sender, message in [each for each in s.requests.queue if not _awaits_copy(s, each[1].body)]:
        admission = Admission(s, message, judge)
        try:
            rows, where = _decided(s, message, admission)
        except Refusal as refusal:
            if refusal.code == "immovable" and _awaits_report(s, sender, message, now):
                continue
            _dequeue(s, sender, message)
            s.out.do(Multicast(Refused(sender, message.request, refusal.code, refusal.why)))
            if admission.warning:  # one search in each pass; the delivery of this refusal causes the next pass
                break
            continue
        _dequeue(s, sender, message)
        s.out.do(Multicast(Granted(sender, message.request, where, admission.warning)))
        if rows:
            return rows
    return EMPTY


def _dequeue(s: OperatorsScope, sender: NodeId, message: RequestForwarded) -> None:
    s.requests.queue.remove((sender, message))
    s.requests.held.pop((sender, message.request), None)


def _awaits_report(s: OperatorsScope, sender: NodeId, message: RequestForwarded, now: Instant) -> bool:
    """Return whether the report that forbids a migration may be older than the request. The first call begins the wait."""
    return now < s.requests.held.setdefault((sender, message.request), Instant(now + REPORT_LAG_MS))


def _awaits_copy(s: OperatorsScope, request: OperatorRequest) -> bool:
    """Return whether a VM that has just stopped must start elsewhere, and its node is still copying its last state."""
    if not isinstance(request, StartRequest) or (row := s.replica.ledger.placements.get(request.name)) is None:
        return False
    elsewhere = request.node not in (NodeId(0), row.node) and row.node in s.group.present
    return elsewhere and request.name in s.group.peers[row.node].inventory.belongings.unsaved


def _decided(s: OperatorsScope, message: RequestForwarded, admission: Admission) -> tuple[Rows, NodeId]:
    """Return the ledger change for a request, and the affected node. Raises Refusal if the request is rejected."""
    request = message.body
    if isinstance(request, MaintenanceRequest):
        return maintenance.changed(s, request, message.by, admission), request.node
    if isinstance(request, AcceptLossRequest):
        if not database.overrulable(s):
            raise Refusal("refused", "there is no loss to accept: no promotion is waiting for an operator")
        return EMPTY, s.me
    if isinstance(request, DrillRequest):
        if s.entry(request.node) is None:
            raise Refusal("unknown-node", f"no node of the nodelist has the id {request.node}")
        return Rows(extras=drill_results.changed(s.replica.ledger, request)), request.node
    if isinstance(request, ServiceRequest):
        changes = request.paused not in (None, bool(health.paused_by(s)))
        return Rows(extras=(health.pause_row(bool(request.paused), message.by),)) if changes else EMPTY, s.me
    if s.replica.ledger.panic is not None:
        raise Refusal("panic", "{}: run {} first".format(*arming.halted(s.replica.ledger.panic)))
    if isinstance(request, FenceRequest):
        return fence_requests.decided(s, request.node), request.node
    if isinstance(request, CancelRequest):
        row = _cancelled(s, request.name, message.by)
        return Rows(placed=(row,)), row.node
    if isinstance(request, BalanceRequest):
        return move_requests.balanced(s, request, message.by), s.me
    return _about_vm(s, request, message.by, admission)


def _about_vm(s: OperatorsScope, request: VmRequest, by: str, admission: Admission) -> tuple[Rows, NodeId]:
    row, others = _changeable(s, request), list[Placed]()
    match request:
        case StartRequest():
            row = start_requests.decided(s, row, request, admission)
        case MoveRequest(to=to, live=live):
            row, *others = _moved(s, row, to, live, admission)
        case StopRequest():
            row = replace(row, on=False)
        case ForgetRequest():
            return _forgotten(s, row, by), row.node
        case PolicyRequest():
            raise Refusal("node-lost", f"{request.name} is on {presence.called(s, row.node)}, which is not here")
    s.planning.retry_now(request.name)  # runs after the checks, because a refused request must not end the VM's back-off
    return Rows(placed=(row, *others)), row.to or row.node


def _changeable(s: OperatorsScope, request: VmRequest) -> Placed:
    """Return the row of the requested VM. Raises Refusal if the VM is unknown, or if the request must not change it now."""
    row = s.replica.ledger.placements.get(request.name)
    if row is None:
        raise _unknown(s, request.name)
    if (
        row.frozen
        and not isinstance(request, ForgetRequest)
        and not (isinstance(request, StartRequest) and not presence.here(s, row.node))
    ):
        raise Refusal("frozen", f"{request.name} is frozen: it {row.frozen}")
    if row.to:
        source, target = presence.called(s, row.node), presence.called(s, row.to)
        raise Refusal(
            "moves", f"{request.name} is on its way from {source} to {target}: repeat the command when it has arrived"
        )
    if row.node not in s.group.present and presence.here(s, row.node):
        why = f"{request.name} is on {presence.called(s, row.node)}, whose daemon is restarting"
        raise Refusal("busy", f"{why}; ask again in a moment")
    if _left_to_its_node(s, request):
        raise Refusal("busy", f"the state of {request.name} has changed while the request waited; ask again")
    return row


def _unknown(s: OperatorsScope, name: VmName) -> Refusal:
    for node in s.group.present:
        report = s.group.peers[node].inventory.by_name.get(name)
        if report is not None and report.unmanaged:
            return start_requests.unmanaged(s, name, node, report)
    return Refusal("unknown-vm", f"no managed vm is named {name}; see `corolistener vm list`")


def _forgotten(s: OperatorsScope, row: Placed, by: str) -> Rows:
    """Return the change that removes a VM from the ledger. Raises Refusal if the VM would be adopted again at once."""
    for node in s.group.present:
        report = s.group.peers[node].inventory.instance_of(row.vm)
        if report is not None and not report.unmanaged:
            why = f"{row.vm.name} is on {presence.called(s, node)}, and would be adopted again"
            raise Refusal("runs", f"{why}: `{commands.about_vm('set --manage no', row.vm.name)}` lets it go")
    s.out.note(NoteCode.VM_FORGOTTEN, vm=row.vm.name, node=row.node, why=f"asked for by {by}" if by else "asked for")
    return Rows(forgotten=(row.vm.name,))


def _moved(s: OperatorsScope, row: Placed, to: NodeId, live: bool, admission: Admission) -> tuple[Placed, ...]:
    name = row.vm.name
    if not row.on:
        mend = commands.about_vm("start --on NODE", name)
        raise Refusal("not-running", f"{name} does not run: `{mend}` starts it elsewhere")
    if row.node not in s.group.present:
        why = f"{name} is on {presence.called(s, row.node)}, which is not here"
        raise Refusal("node-lost", f"{why}: it is started elsewhere after a proof")
    instance = member_reports.report_of(s, name, row.node)
    if instance is not None and instance.unmanaged:
        raise start_requests.unmanaged(s, name, row.node, instance)
    if live and (why := "its storage hangs" if storage.hangs(s, row) else migration.busy(s, row) or inputs.immovable(s, row)):
        mend = commands.about_vm("relocate", name)
        raise Refusal("immovable", f"{name} cannot be migrated: {why}; or `{mend}`, which restarts it")
    if to == row.node:
        raise Refusal("there-already", f"{name} is on {presence.called(s, to)} already")
    return move_requests.moved(s, row, to, live, admission)


def _cancelled(s: OperatorsScope, name: VmName, by: str) -> Placed:
    row = s.replica.ledger.placements.get(name)
    if row is None:
        raise _unknown(s, name)
    if not row.to:
        raise Refusal("not-moving", f"{name} is not migrating: it is on {presence.called(s, row.node)}")
    if not row.live:
        raise Refusal("not-live", f"{name} is being shut down for a restart elsewhere; only a live migration can be cancelled")
    if not s.config.vms.migration.watched:
        raise Refusal("unsupported", f"the migration of {name} cannot be cancelled: this hypervisor cannot abort a migration")
    return moves.cancel(voluntary.cancelled(s, row), by)


def corosync_gone(s: OperatorsScope, fact: CorosyncGone, now: Instant) -> None:
    """Discard queued requests, because this node cannot be master without corosync."""
    s.requests.queue.clear()
    s.requests.held.clear()


def view_formed(s: OperatorsScope, fact: ViewFormed, now: Instant) -> None:
    """Drop the queued maintenance requests of leaving nodes, so that such a request is not applied to a restarted daemon.

    A node that is still leaving sends its request again.
    """
    s.requests.queue = [
        each for each in s.requests.queue if not (isinstance(each[1].body, MaintenanceRequest) and each[1].body.leaving)
    ]


def master_changed(s: OperatorsScope, fact: MasterChanged, now: Instant) -> None:
    """Discard queued requests, because the master has changed. The requests time out and must be sent again."""
    s.requests.queue.clear()
    s.requests.held.clear()
