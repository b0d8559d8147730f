"""Lets local programs vote on a shutdown of this node.

As with corosync's own trackers, silence counts as no, an exit counts as yes, and a late voter is asked in the time that is
left. A forced shutdown asks, but ignores the answers. Unlike with trackers, a refusal names the voter, a second vote does not
count, a program that is no voter cannot veto, and the voters get SHUTDOWN_CANCELLED.

If a tracker refuses, or leaving outlasts the timeout of `corosync-cfgtool -H`, corosync keeps running. systemd then restarts
the daemon, and the node is a member again.
"""

import asyncio
import contextlib

from corolistener.answers.members import Veto
from corolistener.answers.programs import Counted
from corolistener.daemon.control.sessions import Frame, Request, Session, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.process.clock import now
from corolistener.errors import RequestRefused
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.control.frames import CLIENT


class Ballot:
    """Runs the vote of local programs on a shutdown, one vote at a time, and handles the `reply-shutdown` request."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        self._question: Frame = {}
        """The TRY_SHUTDOWN event of the vote in progress; empty if no vote is in progress."""
        self._deadline_ms = 0
        self._awaited: list[Session] = []
        self._vetoes: list[Veto] = []
        self._news = asyncio.Event()
        sessions.register_verbs(self)
        sessions.on_subscribe.append(self._on_session_subscribed)
        sessions.on_close.append(self._stop_awaiting_voter)

    async def collect_vetoes(self, timeout_ms: int, forced: bool, removed: bool) -> list[Veto]:
        """Ask all voters about a shutdown, and return their vetoes. The first veto ends the vote unless `forced` is True."""
        self._question = {"event": "TRY_SHUTDOWN", "forced": forced, "removed": removed, "deadline_ms": timeout_ms}
        self._deadline_ms = now() + timeout_ms
        self._awaited = self._sessions.shutdown_voters()
        self._vetoes = []
        try:
            self._sessions.publish_event(self._question)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_ms / 1000):
                    while self._awaited and (forced or not self._vetoes):
                        self._news.clear()
                        await self._news.wait()
                return self._vetoes
            return self._vetoes + [
                Veto(name=each.name, pid=each.peer.pid, reason=f"no answer within {timeout_ms} ms") for each in self._awaited
            ]
        finally:
            self._question = {}
            self._awaited = []

    def publish_cancellation(self, reason: str) -> None:
        """Notify subscribers that the shutdown is cancelled. corosync itself does not notify its clients of a cancellation."""
        self._sessions.publish_event({"event": "SHUTDOWN_CANCELLED", "reason": reason})

    def _on_session_subscribed(self, session: Session) -> None:
        if self._question and session.voter:
            self._awaited.append(session)
            session.push({**self._question, "deadline_ms": max(0, self._deadline_ms - now())})

    def _stop_awaiting_voter(self, session: Session) -> None:
        if session in self._awaited:
            self._awaited.remove(session)
            self._news.set()

    @verb("reply-shutdown", CLIENT)
    async def _handle_reply_shutdown(self, request: Request, yes: bool, reason: str | None = None) -> Counted:
        """Answer the event TRY_SHUTDOWN with `yes` (true or false) and a `reason`."""
        session = request.session
        reason = replace_control_characters(reason or "no reason given")
        if not session.voter:
            raise RequestRefused("not-a-voter", "only a program that has subscribed as a voter may answer")
        counted = session in self._awaited
        if counted and not yes:
            self._vetoes.append(Veto(name=session.name, pid=session.peer.pid, reason=reason))
        self._stop_awaiting_voter(session)
        return {"counted": counted}
