"""Operator requests that change the ledger as a whole: `fence --confirm`, `panic`, and `recover` in all its forms.

These requests are accepted even if there is no master: every member keeps the request until the request can be executed. The
operator gets the answer when the ledger change is committed.
"""

from collections.abc import Iterable
from typing import assert_never

from corolistener.core.fencing import agents, alone, proofs
from corolistener.core.fencing.kinds import ByOperator
from corolistener.core.ledger import replication, sync, witnesses
from corolistener.core.membership import presence
from corolistener.core.operators import lost_majority
from corolistener.core.operators.pending import LedgerRequest, Uncommitted
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.events import AlarmAsked, ConfirmAsked, LedgerAsked, RecoveryAsked
from corolistener.core.protocol.messages import Alarm, Confirm, OpenLedger, Recover
from corolistener.ids import Instant, NodeId

WAIT_MS = 10_000
"""How long to wait for the commit before a request is answered with `pending`. The request stays valid after that answer,
because the commit can still happen when quorum returns."""


def asked(s: OperatorsScope, event: LedgerRequest, now: Instant) -> None:
    """Refuse a request at once if it is impossible, else send it to all members."""
    message: Confirm | Alarm | OpenLedger | Recover
    delay_ms = 0
    match event:
        case ConfirmAsked(_, node, by):
            known = proofs.announced(s, node)
            why, message = _against_confirming(s, node), Confirm(node, known.boot, by)
            delay_ms = max(0, s.fencing.gone.get(node, now) + ByOperator().delay_ms(known) - now)
        case AlarmAsked(_, calm, reason, at):
            needless = "there is no panic" if calm else "there is a panic already"
            why, message = needless if _applied(s, event) else "", Alarm(calm, reason, at)
        case LedgerAsked(_, by):
            why, message = _against_opening(s), OpenLedger(s.group.ring, by)
        case RecoveryAsked():
            why, message = lost_majority.order(s, event, now)
        case _:
            assert_never(event)
    if why or not s.group.joined:
        s.out.do(Answer(event.request, True, "refused", (("why", why or "corosync is not connected"),)))
        return
    s.out.do(Multicast(message))
    s.requests.uncommitted.append(Uncommitted(event, Instant(now + WAIT_MS), delay_ms))


def _against_confirming(s: OperatorsScope, node: NodeId) -> str:
    if ByOperator.kind not in s.config.vms.proofs:
        return "a confirmation is not accepted as a proof: add 'operator' to [fencing] proofs on every node"
    if presence.here(s, node) or node in s.group.ring_nodes:
        return f"node {node} is here: only a node that is gone can be confirmed"
    if node not in s.replica.ledger.known and node not in s.holders.unattended:
        return f"node {node} never was part of this cluster's quorum"
    return alone.barred(s)


def _against_opening(s: OperatorsScope) -> str:
    if not s.quorate or not s.group.settled or s.me not in s.group.peers:
        return "this node is not part of a quorum"
    if why := alone.obstacle(s):
        return why
    if s.replica.open:
        return "the ledger is open"
    return "" if witnesses.obstacle(s, replication.enough, replication.told) else "the ledger is about to open"


def answer(s: OperatorsScope, now: Instant) -> Iterable[Instant]:
    """Answer the requests that are committed or have timed out. Return the deadlines of the remaining requests."""
    for each in tuple(s.requests.uncommitted):
        committed = _applied(s, each.event) and replication.committed(s) >= s.replica.version.index
        if committed or now >= each.until:
            s.requests.uncommitted.remove(each)
            s.out.do(_answer(each, committed))
    return [each.until for each in s.requests.uncommitted]


def abandoned(s: OperatorsScope) -> list[Answer]:
    """Return the replies to all pending requests after an invariant violation. Other members may still execute the requests."""
    return [_answer(each, committed=False) for each in s.requests.uncommitted]


def _answer(request: Uncommitted, committed: bool) -> Answer:
    fields = (("wait_ms", str(request.delay_ms)),) if request.delay_ms else ()
    return Answer(request.event.request, True, "ok", fields if committed else (*fields, ("pending", "True")))


def _applied(s: OperatorsScope, event: LedgerRequest) -> bool:
    """Return whether this node's ledger already reflects the request."""
    match event:
        case ConfirmAsked(node=node):
            needed = {*proofs.awaiting_recovery(s), *agents.resisting(s), *s.guard.live}
            return node not in needed or s.replica.ledger.proven(node) is not None
        case AlarmAsked(calm=calm):
            return calm == (s.replica.ledger.panic is None)
        case LedgerAsked():
            return s.replica.open
        case RecoveryAsked(nodes=nodes):
            return sync.named(s.replica.ledger).issuperset(nodes)
        case _:
            assert_never(event)
