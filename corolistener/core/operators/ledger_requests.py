"""Operator requests that change the ledger as a whole: `fence --confirm`, `panic`, `recover` in all its forms, `disarm`, `arm`.

These requests are accepted even if there is no master: every member keeps the request until the request can be executed. The
operator gets the answer when the ledger change is committed. After `disarm` and `arm`, all members must also have followed.
"""

from collections.abc import Iterable, Sequence
from typing import assert_never

from corolistener.core.fencing import proofs, schedule, side, side_text, surviving_half
from corolistener.core.fencing.kinds import ByOperator
from corolistener.core.hold.hold_status import held_nodes
from corolistener.core.ledger import replication, sync, witnesses
from corolistener.core.membership import presence
from corolistener.core.model import arming
from corolistener.core.operators import lost_majority
from corolistener.core.operators.pending import LedgerRequest, Uncommitted
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.events import AlarmAsked, ConfirmAsked, LedgerAsked, RecoveryAsked
from corolistener.core.protocol.messages import Alarm, Confirm, OpenLedger, Recover
from corolistener.core.protocol.open_requests import MASTER_RESTARTS
from corolistener.core.recovery import disarming, relocation
from corolistener.ids import Instant, NodeId

WAIT_MS = 10_000
"""How long to wait for the commit before a request is answered with `pending`. The request stays valid after that answer,
because the commit can still happen when quorum returns."""


def on_request(s: OperatorsScope, event: LedgerRequest, now: Instant) -> None:
    """Refuse a request at once if it is impossible, else send it to all members."""
    message: Confirm | Alarm | OpenLedger | Recover
    delay_ms = 0
    match event:
        case ConfirmAsked(_, node, by):
            known = proofs.announcement_of(s, node)
            why = _why_confirm_is_refused(s, node)
            message = Confirm(node, known.boot, by)
            since = schedule.timeouts_start_at(s, node) if node in s.fencing.gone else now
            delay_ms = max(0, since + ByOperator().evidence_delay_ms(known) - now)
        case AlarmAsked():
            message = _alarm_message(event)
            why = _why_arming_is_refused(s, message, now) if event.by else _why_panic_is_refused(s, message)
        case LedgerAsked(_, by):
            why = _why_opening_is_refused(s, now)
            message = OpenLedger(s.group.ring, by)
        case RecoveryAsked():
            why, message = lost_majority.build_recover_order(s, event, now)
        case _:
            assert_never(event)
    if why or not s.group.joined:
        s.out.emit(
            Answer(event.request, True, "refused", (("why", why or "corosync is not connected: start it on this node"),))
        )
        return
    s.out.emit(Multicast(message))
    s.requests.uncommitted.append(Uncommitted(event, Instant(now + WAIT_MS), delay_ms))


def _alarm_message(event: AlarmAsked) -> Alarm:
    return Alarm(event.calm, event.reason, event.at, event.by)


def _why_panic_is_refused(s: OperatorsScope, alarm: Alarm) -> str:
    if arming.disarm_order_of(s.replica.ledger.panic) is not None:
        return "the cluster is disarmed, which includes a panic: `corolistener arm` ends both"
    if relocation.would_change_panic(alarm, s.replica.ledger.panic):
        return ""
    return "there is no panic" if alarm.calm else "there is a panic already"


def _why_arming_is_refused(s: OperatorsScope, alarm: Alarm, now: Instant) -> str:
    """Return why `disarm` or `arm` is refused. Both may be repeated, to wait for the members again."""
    if s.config.xapi is not None and not alarm.calm:
        return "in xapi mode, xapi restarts the VMs and decides on fencing: use `xe pool-ha-disable`"
    if why := side_text.why_cannot_go_on_alone(s, now):
        return why
    if not s.quorate or s.me not in s.group.peers:
        return "this node has no quorum: ask on another node, or see `corolistener status`"
    if alarm.calm and arming.is_ordinary_panic(s.replica.ledger.panic):
        return "the cluster is not disarmed, but in panic mode: `corolistener recover` ends that"
    return ""


def _why_confirm_is_refused(s: OperatorsScope, node: NodeId) -> str:
    if ByOperator.kind not in s.config.vms.proofs:
        return "a confirmation is not accepted as a proof: add 'operator' to [fencing] proofs on every node"
    if node in held_nodes(s):
        mend = f"repair its daemon, or `corolistener fence {presence.command_argument(s, node)}` gives them up"
        return f"{presence.node_name(s, node)} is held, and its VMs run: {mend}"
    if presence.is_present(s, node) or node in s.group.ring_nodes:
        way = "if its power was cut just now, repeat this command in some seconds"
        return f"{presence.node_name(s, node)} is here: only a node that is gone can be confirmed; {way}"
    if node not in s.replica.ledger.known and node not in s.holders.unattended:
        return f"{presence.node_name(s, node)} never was part of this cluster's quorum"
    return MASTER_RESTARTS if s.elected.master in s.group.pending else surviving_half.why_half_is_barred(s)


def _why_opening_is_refused(s: OperatorsScope, now: Instant) -> str:
    if not s.quorate or not s.group.settled or s.me not in s.group.peers:
        return "this node is not part of a quorum: ask on another node, or see `corolistener status`"
    if why := side_text.why_cannot_go_on_alone(s, now):
        return why
    if s.replica.open:
        return "the ledger is open"
    return (
        ""
        if witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum)
        else "the ledger is about to open"
    )


def answer_finished_requests(s: OperatorsScope, now: Instant) -> Iterable[Instant]:
    """Answer the requests that are committed or have timed out. Return the deadlines of the remaining requests."""
    for each in tuple(s.requests.uncommitted):
        committed = _is_in_ledger(s, each.event) and replication.committed_index(s) >= s.replica.version.index
        late = disarming.awaited_nodes(s, each.event.calm) if isinstance(each.event, AlarmAsked) and each.event.by else []
        if (committed and not late) or now >= each.until:
            s.requests.uncommitted.remove(each)
            s.out.emit(_build_answer(each, committed, late))
    return [each.until for each in s.requests.uncommitted]


def answers_after_breakdown(s: OperatorsScope) -> list[Answer]:
    """Return the replies to all pending requests after an invariant violation. Other members may still execute the requests."""
    return [_build_answer(each, committed=False) for each in s.requests.uncommitted]


def _build_answer(request: Uncommitted, committed: bool, late: Sequence[NodeId] = ()) -> Answer:
    found = {"wait_ms": str(request.delay_ms or ""), "late": ",".join(map(str, late))}
    fields = tuple((name, text) for name, text in found.items() if text)
    return Answer(request.event.request, True, "ok", fields if committed else (*fields, ("pending", "True")))


def _is_in_ledger(s: OperatorsScope, event: LedgerRequest) -> bool:
    """Return whether this node's ledger already reflects the request."""
    match event:
        case ConfirmAsked(node=node):
            needed = {*proofs.absent_nodes_with_vms(s), *side.nodes_with_failed_fence(s), *s.guard.live}
            return node not in needed or s.replica.ledger.proof_about(node) is not None
        case AlarmAsked():
            return not relocation.would_change_panic(_alarm_message(event), s.replica.ledger.panic)
        case LedgerAsked():
            return s.replica.open
        case RecoveryAsked(nodes=nodes):
            return sync.nodes_named_in_recovery(s.replica.ledger).issuperset(nodes)
        case _:
            assert_never(event)
