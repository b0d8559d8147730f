"""Passes a grant on to the operator. A command that decides whether a VM runs is answered only after its commit.

The master sends its grant before the change. If it failed in between, an earlier command would win (safety rule 50).
"""

from corolistener.core.ledger import replication
from corolistener.core.model.rows import is_same_term
from corolistener.core.operators import vm_decisions
from corolistener.core.operators.pending import Unconfirmed
from corolistener.core.operators.request_progress import UNSTORED
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import RequestMade
from corolistener.core.protocol.messages import Granted
from corolistener.core.protocol.requests import (
    PolicyRequest,
    VmRequest,
)
from corolistener.ids import Instant


def remember_request(s: OperatorsScope, event: RequestMade) -> None:
    """Remember a request of this node until its grant arrives."""
    if isinstance(event.body, VmRequest):
        s.requests.unconfirmed[event.request] = Unconfirmed(event.body)


def on_grant_received(s: OperatorsScope, grant: Granted) -> None:
    each = s.requests.unconfirmed.get(grant.request)
    row = None if each is None else s.replica.ledger.placements.get(each.request.name)
    if each is None or row is None or not vm_decisions.must_await_commit(s, each.request, row):
        _answer_with_grant(s, grant)
        return
    each.grant = grant
    each.at = s.replica.version
    each.before = row
    followed = s.requests.followed.get(grant.request)
    if followed is not None and grant.request in s.requests.asked:
        s.requests.asked.track_request(grant.request, max(followed.until, s.requests.asked.until[grant.request]))


def answer_settled_grants(s: OperatorsScope, now: Instant) -> None:
    """Pass on the grants whose change is committed, and fail those whose change a new term has dropped."""
    for number, each in list(s.requests.unconfirmed.items()):
        if each.grant is not None and s.replica.open:
            _answer_if_committed(s, each, each.grant)
        if number not in s.requests.asked:
            del s.requests.unconfirmed[number]
        elif each.grant is not None and now >= s.requests.asked.until[number]:
            _answer_as_uncommitted(s, each.grant)


def _answer_as_uncommitted(s: OperatorsScope, grant: Granted) -> None:
    """Tell the operator that the change is not committed yet. It takes effect with its commit."""
    if grant.request in s.requests.followed:
        s.requests.asked.send_final_answer(grant.request, "ok", (("node", str(grant.where)), ("pending", "True")), s.out)
        return
    why = "the command is accepted, but not stored by a majority yet; it may still take effect: see `corolistener status`"
    s.requests.asked.send_final_answer(grant.request, "timed-out", (("why", why),), s.out)


def _answer_if_committed(s: OperatorsScope, each: Unconfirmed, grant: Granted) -> None:
    """Pass the grant on, or fail the request, once the VM's row is committed. The master's next change after the grant is the
    one for this request, unless another master has overtaken it."""
    if s.replica.version == each.at:
        return
    shown = vm_decisions.is_in_ledger(s, each)
    each.applied = each.applied or shown
    if not replication.is_committed(s, each.request.name, replication.committed_index(s)):
        return
    if shown or (each.applied and is_same_term(each.at, s.replica.version)):
        _answer_with_grant(s, grant)
    elif isinstance(each.request, PolicyRequest):
        pass  # the master has not read the node's report yet
    elif each.applied:
        why = "the members and the VM have changed meanwhile; look at `corolistener vm list` before asking again"
        s.requests.asked.send_final_answer(grant.request, "timed-out", (("why", why),), s.out)
    else:
        s.requests.asked.send_final_answer(grant.request, "failed", (("why", UNSTORED),), s.out)


def _answer_with_grant(s: OperatorsScope, grant: Granted) -> None:
    """Give the final answer, or the first one if the operator waits for the result (core/operators/results)."""
    number = grant.request
    fields: tuple[tuple[str, str], ...] = (("node", str(grant.where)),)
    if grant.warning:
        fields += (("warning", grant.warning),)
    followed = s.requests.followed.get(number)
    if followed is None:
        s.requests.asked.send_final_answer(number, "ok", fields if grant.where else (), s.out)
    elif s.requests.asked.until.pop(number, None) is not None:
        followed.accepted = True
        s.out.emit(Answer(number, False, "ok", (("stage", "accepted"), *fields)))
