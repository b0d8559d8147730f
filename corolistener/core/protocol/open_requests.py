"""Forwards operator requests to the master. Every request gets exactly one final answer within a time limit.

If the master's daemon ends, its requests are refused at once. Without a quorum, the outcome is unknown.

`fence --confirm`, `panic` and `recover` do not come this way, because they are needed when no master can act. Every member
keeps them, and the asked node answers when the ledger shows the result.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.messages import Proposed, RequestForwarded
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId

MASTER_RESTARTS = "the master is restarting or has changed; ask again in a moment"


def refusal_without_master(number: int, quorate: bool, master: NodeId | None) -> Answer | None:
    """Return an answer that rejects the request if there is no master or no quorum; otherwise return None."""
    if quorate and master is not None:
        return None
    why = "no node is master" if quorate else "this partition has no quorum"
    return Answer(number, True, "no-master", (("why", f"{why}; nothing was changed; `corolistener status` shows the way on"),))


def refusal_for_older_member(number: int) -> Answer:
    """Return an answer that rejects a request because a member has too low a protocol level."""
    why = "a member runs an older version of corolistener, which does not know this request: upgrade all nodes first"
    return Answer(number, True, "refused", (("why", why),))


@dataclass(slots=True)
class OpenRequests:
    """Requests that were made at this node and have no final answer yet.

    `listing`: the command that shows whether a request took effect. `until`: maps each request number to the time at which the
    request times out. `handlers`: the incarnation of the master that has received each request, until its answer."""

    listing: str
    until: dict[int, Instant] = field(default_factory=dict)
    handlers: dict[int, str] = field(default_factory=dict)

    def __contains__(self, number: int) -> bool:
        return number in self.until

    def send_and_track(self, message: RequestForwarded | Proposed, until: Instant, out: Out) -> None:
        """Send a request to all members, and wait for its answer."""
        self.track_request(message.request, until)
        out.emit(Multicast(message))

    def track_request(self, number: int, until: Instant) -> None:
        """Wait for the answer to a request."""
        self.until[number] = until

    def send_final_answer(self, number: int, code: str, fields: tuple[tuple[str, str], ...], out: Out) -> None:
        """Give the final answer, unless the request already has one."""
        if self.until.pop(number, None) is not None:
            out.emit(Answer(number, True, code, fields))

    def pop_orphans(self, master: str) -> list[int]:
        """Return the requests that no process will answer. `master`: the incarnation of the present master, or ''."""
        handlers = {number: each for number, each in self.handlers.items() if number in self.until}
        self.handlers = {number: each for number, each in handlers.items() if master and each == master}
        return sorted(handlers.keys() - self.handlers.keys())

    def abandon_all(self, code: str, why: str, out: Out) -> None:
        """Close all open requests with `code`, because the master will not answer them. The requests may still take effect."""
        for number in list(self.until):
            self.answer_outcome_unknown(number, code, why, out)

    def expire_overdue(self, now: Instant, out: Out) -> Iterable[Instant]:
        """Answer the requests that have timed out. Return the deadlines of the other requests."""
        for number in [number for number, until in self.until.items() if now >= until]:
            self.answer_outcome_unknown(number, "timed-out", "no answer in time", out)
        return self.until.values()

    def answer_outcome_unknown(self, number: int, code: str, why: str, out: Out) -> None:
        """Close a request that may still take effect."""
        self.send_final_answer(
            number, code, (("why", f"{why}; look at `corolistener {self.listing}` before asking again"),), out
        )
