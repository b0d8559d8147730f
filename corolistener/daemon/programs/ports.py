"""Handles the messages that local programs send to ports, and `bind`, `unbind`, `listeners` and `flush` (client.md)."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from functools import partial

from corolistener.answers.programs import NodeIds
from corolistener.daemon.control.sessions import Frame, Request, Session, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.programs.port_ring import ENTRY_COST, Entry, PortRing, disallowed_error
from corolistener.daemon.programs.port_table import Arrived, Outcome, PortChanged
from corolistener.errors import RequestRefused
from corolistener.wire.control.fields import parse_args, require_line
from corolistener.wire.control.frames import CLIENT, RING_S
from corolistener.wire.control.programs import NAME_MOST, Name, Port, PortMessage
from corolistener.wire.ports import Messages

AHEAD = 256 * 1024
"""Limit for undelivered messages in bytes. Above this limit, the daemon stops reading from the sessions that send messages.
Messages from root are counted separately."""
AHEAD_MOST = 16 << 20
"""Hard limit for undelivered messages in bytes. Above this limit, new messages are refused. Each session can exceed AHEAD by
only one message, so it takes hundreds of senders to reach the hard limit."""


@dataclass(slots=True)
class _Stream:
    """Counts the messages that one session has sent.

    `refusal` holds the error of a failed send. While an error is stored, new messages are dropped. The next `flush` request
    returns the error to the program and clears `refusal`.
    """

    taken: int = 0
    ended: int = 0
    refusal: RequestRefused | None = None
    moved: asyncio.Event = field(default_factory=asyncio.Event)


class Ports:
    """Handles the requests and messages for ports. The constructor registers the requests in `sessions`."""

    def __init__(self, sessions: Sessions, ring: PortRing) -> None:
        self._sessions = sessions
        self._ring = ring
        self._owners: dict[int, Session] = {}
        self._streams: dict[Session, _Stream] = {}
        self._ahead: Counter[bool] = Counter()
        sessions.register_verbs(self)
        sessions.send = self._queue_message
        sessions.on_close.append(self._on_session_closed)
        ring.on_outcome.append(self._on_ring_outcome)

    @verb("bind", CLIENT, exclusive=True)
    async def _handle_bind(self, request: Request, port: Port, name: Name | None = None) -> None:
        """Send the messages for `port` to this session. Optional: `name` of the program."""
        session = request.session
        require_line("name", name, NAME_MOST)
        session.name = name or session.name
        if self._ring.me in (await self._ring.await_settled_outlook()).disallowed:
            raise disallowed_error()
        if (owner := self._owners.get(port)) is not None:
            raise RequestRefused("address-in-use", f"port {port} is bound by {owner.name or 'a program'}, pid {owner.peer.pid}")
        self._owners[port] = session
        session.ports.add(port)
        try:
            await _await_delivery(self._announce_bound_ports())
        except RequestRefused:
            self._release_ports(session, {port})
            raise

    @verb("unbind", CLIENT, exclusive=True)
    async def _handle_unbind(self, request: Request, port: Port) -> None:
        """Stop listening on `port`."""
        if port not in request.session.ports:
            raise RequestRefused("not-bound", f"this session has not bound port {port}")
        await _await_delivery(self._release_ports(request.session, {port}))

    def _on_session_closed(self, session: Session) -> None:
        self._streams.pop(session, None)
        if session.ports:
            self._release_ports(session, session.ports)

    def _release_ports(self, session: Session, ports: set[int]) -> asyncio.Future[RequestRefused | None]:
        for port in ports & session.ports:
            del self._owners[port]
            session.ports.remove(port)
        return self._announce_bound_ports()

    def _announce_bound_ports(self) -> asyncio.Future[RequestRefused | None]:
        done: asyncio.Future[RequestRefused | None] = asyncio.get_running_loop().create_future()
        self._ring.queue_for_sending(Entry(bytes(sorted(self._owners)), done.set_result))
        return done

    @verb("listeners", CLIENT)
    async def _handle_listeners(self, request: Request, port: Port) -> NodeIds:
        """List the members on which a program listens on `port`."""
        members = (await self._ring.await_settled_outlook()).members
        return {"nodes": [node for node in members if self._ring.table.is_listening(node, port)]}

    def _queue_message(self, session: Session, frame: Frame) -> None:
        stream = self._streams.get(session) or self._streams.setdefault(session, _Stream())
        if stream.refusal is not None:
            return
        privileged = session.peer.privileged
        try:
            message = parse_args(frame, PortMessage)
            if session.peer.socket != CLIENT:
                raise RequestRefused("not-permitted", "sending messages requires the client socket: use connect()")
            if self._ahead[privileged] > AHEAD_MOST:
                raise RequestRefused("busy", "too many messages from this node are queued for the ring; try again later")
        except RequestRefused as refusal:
            _refuse_sending(session, stream, refusal)
            return
        size = len(message.data) + ENTRY_COST
        stream.taken += 1
        self._ahead[privileged] += size
        session.paused = self._ahead[privileged] > AHEAD
        item = Messages(message.send, message.node, session.peer.uid, [message.data])
        self._ring.queue_for_sending(Entry(item, partial(self._on_message_sent, session, stream, size), size))

    def _on_message_sent(self, session: Session, stream: _Stream, size: int, refusal: RequestRefused | None) -> None:
        privileged = session.peer.privileged
        self._ahead[privileged] -= size
        stream.ended += 1
        stream.moved.set()
        if refusal is not None and stream.refusal is None:
            _refuse_sending(session, stream, refusal)
        if session.paused and (stream.ended == stream.taken or self._ahead[privileged] < AHEAD):
            session.paused = False
            session.wake()

    @verb("flush", CLIENT)
    async def _handle_flush(self, request: Request) -> None:
        """Wait until the ring has delivered this session's messages. Fails if a message was refused."""
        stream = self._streams.get(request.session, _Stream())
        taken = stream.taken
        try:
            async with asyncio.timeout(RING_S):
                while stream.ended < taken:
                    stream.moved.clear()
                    await stream.moved.wait()
        except TimeoutError:
            raise _delivery_timeout_error() from None
        refusal, stream.refusal = stream.refusal, None
        if refusal is not None:
            raise refusal

    def _on_ring_outcome(self, outcome: Outcome) -> None:
        if isinstance(outcome, PortChanged):
            kind = "PORTOPENED" if outcome.opened else "PORTCLOSED"
            self._sessions.publish_event({"event": kind, "node": outcome.node, "port": outcome.port})
        elif isinstance(outcome, Arrived) and (owner := self._owners.get(outcome.messages.port)) is not None:
            node, messages = outcome
            owner.push({"event": "MESSAGES", "port": messages.port, "node": node, "uid": messages.uid, "data": messages.data})


def _refuse_sending(session: Session, stream: _Stream, refusal: RequestRefused) -> None:
    stream.refusal = refusal
    session.push({"event": "SEND_REFUSED", "code": refusal.code, "reason": refusal.why})


async def _await_delivery(done: asyncio.Future[RequestRefused | None]) -> None:
    await asyncio.wait([done], timeout=RING_S)
    if (refusal := done.result() if done.done() else _delivery_timeout_error()) is not None:
        raise refusal


def _delivery_timeout_error() -> RequestRefused:
    return RequestRefused(
        "timeout", f"the ring has not delivered the data within {RING_S:g} s; `corolistener status` shows why"
    )
