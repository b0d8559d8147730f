"""Forwards operator requests to the master. Every request gets exactly one final answer within a time limit."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.messages import Proposed, RequestForwarded
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId


def unreachable(number: int, quorate: bool, master: NodeId | None) -> Answer | None:
    """Return an answer that rejects the request if there is no master or no quorum; otherwise return None."""
    if quorate and master is not None:
        return None
    why = "no node is master" if quorate else "this partition has no quorum"
    return Answer(number, True, "no-master", (("why", f"{why}; nothing was changed"),))


def unknown_to_some(number: int) -> Answer:
    """Return an answer that rejects a request because a member has too low a protocol level."""
    why = "a member runs an older version of corolistener, which does not know this request: upgrade all nodes first"
    return Answer(number, True, "refused", (("why", why),))


@dataclass(slots=True)
class OpenRequests:
    """Requests that were made at this node and have no final answer yet.

    `listing`: the command that shows whether a request took effect. `until`: maps each request number to the time at which the
    request times out."""

    listing: str
    until: dict[int, Instant] = field(default_factory=dict)

    def __contains__(self, number: int) -> bool:
        return number in self.until

    def send(self, message: RequestForwarded | Proposed, until: Instant, out: Out) -> None:
        """Send a request to all members, and wait for its answer."""
        self.expect(message.request, until)
        out.do(Multicast(message))

    def expect(self, number: int, until: Instant) -> None:
        """Wait for the answer to a request."""
        self.until[number] = until

    def answer(self, number: int, code: str, fields: tuple[tuple[str, str], ...], out: Out) -> None:
        """Give the final answer, unless the request already has one."""
        if self.until.pop(number, None) is not None:
            out.do(Answer(number, True, code, fields))

    def abandon(self, code: str, why: str, out: Out) -> None:
        """Close all open requests with `code`, because the master will not answer them. The requests may still take effect."""
        for number in list(self.until):
            self._unknown(number, code, why, out)

    def expire(self, now: Instant, out: Out) -> Iterable[Instant]:
        """Answer the requests that have timed out. Return the deadlines of the other requests."""
        for number in [number for number, until in self.until.items() if now >= until]:
            self._unknown(number, "timed-out", "no answer in time", out)
        return self.until.values()

    def _unknown(self, number: int, code: str, why: str, out: Out) -> None:
        self.answer(number, code, (("why", f"{why}; look at `corolistener {self.listing}` before asking again"),), out)
