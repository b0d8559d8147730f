"""Operator requests about VMs and nodes: any node accepts them, and the master or the VM's node carries them out."""

from typing import assert_never

from corolistener.core.configuration import change_requests
from corolistener.core.fencing import drill_results
from corolistener.core.mastership import ability, database, health
from corolistener.core.membership import presence
from corolistener.core.membership.facts import CorosyncGone, MasterChanged, ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.rows import EMPTY, Placed, Rows
from corolistener.core.operators import (
    fence_requests,
    grants,
    maintenance,
    mirror_requests,
    move_requests,
    results,
    vm_decisions,
    vm_guards,
)
from corolistener.core.operators.overcommit import Admission, Judge
from corolistener.core.operators.pending import Followed, Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import eligibility
from corolistener.core.protocol.actions import EditVm, Multicast
from corolistener.core.protocol.events import Outcome, RequestMade, Result
from corolistener.core.protocol.messages import Granted, Refused, RequestForwarded
from corolistener.core.protocol.mirrors import MirrorRequest
from corolistener.core.protocol.open_requests import MASTER_RESTARTS, refusal_for_older_member, refusal_without_master
from corolistener.core.protocol.outbox import Owner
from corolistener.core.protocol.requests import (
    AcceptLossRequest,
    BalanceRequest,
    DrillRequest,
    FenceRequest,
    FollowedRequest,
    MaintenanceRequest,
    OperatorRequest,
    PolicyRequest,
    ServiceRequest,
    StartRequest,
    VmRequest,
)
from corolistener.core.recovery import voluntary
from corolistener.core.recovery.planning import REPORT_LAG_MS
from corolistener.ids import Instant, NodeId, Ticket

QUEUE_MOST = 64


def on_request_made(s: OperatorsScope, event: RequestMade, now: Instant) -> None:
    """Send an operator request from this node to all members. Refuse the request if there is no quorum or no master."""
    if refusal := refusal_without_master(event.request, s.quorate, s.elected.master):
        s.out.emit(refusal)
        return
    if s.group.has_member_below_level(event.body.level):
        s.out.emit(refusal_for_older_member(event.request))
        return
    grants.remember_request(s, event)
    if event.wait_ms is not None and isinstance(event.body, FollowedRequest):
        until = Instant(now + event.wait_ms)
        stale_until = min(until, Instant(now + REPORT_LAG_MS))  # or a short timeout would turn a failure into "pending"
        s.requests.followed[event.request] = Followed(event.body, until, stale_until=stale_until)
    s.requests.asked.send_and_track(
        RequestForwarded(event.request, event.body, event.by), Instant(now + s.config.timing.request_ms), s.out
    )


def on_answer_delivered(s: OperatorsScope, message: Granted | Refused) -> None:
    """Pass an answer to the operator who made the request at this node."""
    if message.node != s.me:
        return
    match message:
        case Granted():
            s.requests.asked.handlers.pop(message.request, None)
            results.record_state_at_grant(s, message)
            grants.on_grant_received(s, message)
        case Refused(code=code, why=why):
            s.requests.asked.send_final_answer(message.request, code, (("why", why),), s.out)
        case _:
            assert_never(message)


def refuse_orphaned_requests(s: OperatorsScope) -> None:
    """Refuse this node's requests whose master has ended without an answer. It sends a grant before it changes anything."""
    if s.quorate and s.group.settled:
        for number in s.requests.asked.pop_orphans(change_requests.master_incarnation(s)):
            s.requests.asked.send_final_answer(number, "busy", (("why", MASTER_RESTARTS),), s.out)


# -- delivered requests


def on_request_delivered(s: OperatorsScope, sender: NodeId, message: RequestForwarded, now: Instant) -> None:
    """Handle a delivered request. The master queues it, unless it is left to the VM's node."""
    request = message.body
    _apply_on_every_member(s, message, now)
    if isinstance(request, PolicyRequest) and (row := _row_if_vm_node_handles(s, request)):
        voluntary.on_policy_request(s, request, now)
        if row.node == s.me:
            ticket = s.out.new_ticket(Owner.REQUESTS)
            s.requests.edits[ticket] = sender, message.request
            s.out.emit(EditVm(ticket, request.name, request.policy, row.vm.uuid))
        return
    if sender == s.me and message.request in s.requests.asked:
        s.requests.asked.handlers[message.request] = change_requests.master_incarnation(s)
    if s.elected.master != s.me:
        return
    if (sender, message) in s.requests.queue:  # a leaving node repeats its request until the ledger has it
        return
    if not s.role.acting or len(s.requests.queue) >= QUEUE_MOST:
        why = "the master is not allowed to act at the moment" if not s.role.acting else "too many requests are queued"
        s.out.emit(Multicast(Refused(sender, message.request, "busy", f"{why}; ask again in a moment")))
    else:
        s.requests.queue.append((sender, message))
        s.requests.queued_at[sender, message.request] = now


def _apply_on_every_member(s: OperatorsScope, message: RequestForwarded, now: Instant) -> None:
    """Do what every member does about a request."""
    request = message.body
    if request == ServiceRequest():
        ability.clear_duty_failures(s)
    if isinstance(request, AcceptLossRequest):
        database.accept_data_loss(s, message.by, now)


def _row_if_vm_node_handles(s: OperatorsScope, request: PolicyRequest) -> Placed | None:
    """Return the VM's row if the VM's node must change the policy, and None if the master must answer the request."""
    if s.replica.ledger.panic is not None:
        return None
    row = s.replica.ledger.placements.get(request.name)
    if row is None or row.node not in s.group.present or vm_guards.find_refusal(s, request, row) is not None:
        return None
    return row


def on_policy_edit_finished(s: OperatorsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Reply to the operator once a VM policy change has finished. Return False if the ticket belongs to another action."""
    found = s.requests.edits.pop(ticket, None)
    if found is None:
        return False
    if outcome.result is Result.DONE:
        s.out.emit(Multicast(Granted(*found, s.me)))
    elif silent := eligibility.describe_silent_libvirt(s, s.me):
        s.out.emit(Multicast(Refused(*found, "failed", silent)))
    else:
        why = outcome.why or outcome.result.value
        s.out.emit(Multicast(Refused(*found, "failed", why if found[0] == s.me else f"{presence.node_name(s, s.me)}: {why}")))
    return True


# -- decisions of the master


def serve_queued_requests(s: OperatorsScope, judge: Judge, now: Instant) -> Rows:
    """Answer queued requests in order until a request changes the ledger, and return that change."""
    _drop_expired_requests(s, now)
    for sender, message in [each for each in s.requests.queue if not _awaits_copy(s, each[1].body)]:
        admission = Admission(s, message, judge)
        try:
            rows, where = _decide_request(s, message, admission)
        except Refusal as refusal:
            if refusal.code == "immovable" and _wait_for_newer_report(s, sender, message, now):
                continue
            _dequeue(s, sender, message)
            s.out.emit(Multicast(Refused(sender, message.request, refusal.code, refusal.why)))
            if admission.warning:  # one search in each pass; the delivery of this refusal causes the next pass
                break
            continue
        _refuse_overtaken_starts(s, sender, message)
        _dequeue(s, sender, message)
        s.out.emit(Multicast(Granted(sender, message.request, where, admission.warning)))
        if rows:
            return rows
    return EMPTY


def _dequeue(s: OperatorsScope, sender: NodeId, message: RequestForwarded) -> None:
    s.requests.queue.remove((sender, message))
    s.requests.held.pop((sender, message.request), None)
    s.requests.queued_at.pop((sender, message.request), None)


def _drop_expired_requests(s: OperatorsScope, now: Instant) -> None:
    """Drop the requests whose commands have timed out, so that they do not strike later. A drill's result stays true."""
    for sender, message in list(s.requests.queue):
        since = s.requests.queued_at.get((sender, message.request), now)
        if now >= since + s.config.timing.request_ms and not isinstance(message.body, DrillRequest):
            _dequeue(s, sender, message)


def _refuse_overtaken_starts(s: OperatorsScope, sender: NodeId, granted: RequestForwarded) -> None:
    """Refuse an earlier start of the same VM that still waits for its copy, because the last command must win."""
    if not isinstance(granted.body, VmRequest):
        return
    name = granted.body.name
    for node, message in s.requests.queue[: s.requests.queue.index((sender, granted))]:
        if isinstance(message.body, StartRequest) and message.body.name == name:
            _dequeue(s, node, message)
            s.out.emit(Multicast(Refused(node, message.request, "busy", f"a later command about {name} has replaced this one")))


def _wait_for_newer_report(s: OperatorsScope, sender: NodeId, message: RequestForwarded, now: Instant) -> bool:
    """Return whether the report that forbids a migration may be older than the request. The first call begins the wait."""
    return now < s.requests.held.setdefault((sender, message.request), Instant(now + REPORT_LAG_MS))


def _awaits_copy(s: OperatorsScope, request: OperatorRequest) -> bool:
    """Return whether a VM that has just stopped must start elsewhere, and its node is still copying its last state."""
    if not isinstance(request, StartRequest) or (row := s.replica.ledger.placements.get(request.name)) is None:
        return False
    elsewhere = request.node not in (NodeId(0), row.node) and row.node in s.group.present
    return elsewhere and request.name in s.group.peers[row.node].inventory.belongings.unsaved


def _decide_request(s: OperatorsScope, message: RequestForwarded, admission: Admission) -> tuple[Rows, NodeId]:
    """Return the ledger change for a request, and the affected node. Raises Refusal if the request is rejected."""
    request = message.body
    if isinstance(request, MaintenanceRequest):
        return maintenance.decide_request(s, request, message.by, admission), request.node
    if isinstance(request, AcceptLossRequest):
        if not database.is_promotion_awaiting_operator(s):
            raise Refusal("refused", "there is no loss to accept: no promotion is waiting for an operator")
        return EMPTY, s.me
    if isinstance(request, DrillRequest):
        if s.nodelist_entry(request.node) is None:
            raise Refusal("unknown-node", f"no node of the nodelist has the id {request.node}")
        return Rows(extras=drill_results.rows_for_request(s.replica.ledger, request)), request.node
    if isinstance(request, ServiceRequest):
        changes = request.paused not in (None, bool(health.paused_by(s)))
        return Rows(extras=(health.pause_row(bool(request.paused), message.by),)) if changes else EMPTY, s.me
    if s.replica.ledger.panic is not None:
        raise Refusal("panic", "{}: run {} first".format(*arming.halt_reason_and_remedy(s.replica.ledger.panic)))
    if isinstance(request, MirrorRequest):
        return mirror_requests.decide_request(s, request), s.me
    if isinstance(request, FenceRequest):
        return fence_requests.request_fence(s, request.node), request.node
    if isinstance(request, BalanceRequest):
        return move_requests.decide_balance(s, request, message.by), s.me
    if isinstance(request, PolicyRequest) and _row_if_vm_node_handles(s, request):
        raise Refusal("busy", f"the state of {request.name} has changed while the request waited; ask again")
    return vm_decisions.decide_request(s, request, message.by, admission)


def on_corosync_gone(s: OperatorsScope, fact: CorosyncGone, now: Instant) -> None:
    """Discard queued requests, because this node cannot be master without corosync."""
    s.requests.discard_queue()


def on_view_formed(s: OperatorsScope, fact: ViewFormed, now: Instant) -> None:
    """Drop the queued maintenance requests of leaving nodes, so that such a request is not applied to a restarted daemon.

    A node that is still leaving sends its request again.
    """
    s.requests.queue = [
        each for each in s.requests.queue if not (isinstance(each[1].body, MaintenanceRequest) and each[1].body.leaving)
    ]


def on_master_changed(s: OperatorsScope, fact: MasterChanged, now: Instant) -> None:
    """Discard queued requests, because the master has changed. Their nodes refuse them."""
    s.requests.discard_queue()
