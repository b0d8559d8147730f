"""The connection of one client to a control socket.

A connection must read and write only during its time slices (daemon/control/budgets). An asyncio transport is not used, because
a transport reads whenever data arrives, and also copies every unsent answer.
"""

import asyncio
import contextlib
import socket
import time
from collections import deque
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import NamedTuple

import msgspec

from corolistener.daemon.control.budgets import Budget
from corolistener.daemon.control.sessions import Frame, Peer, Request, Session, Sessions
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.wire.control.arguments import one_line
from corolistener.wire.control.frames import LENGTH, QUEUED, Decoder, FrameError, answer_of, encode, request_of

REQUESTS = 16
"""Maximum number of unanswered requests per connection. Further requests are refused with the error `busy`."""
READ = 64 * 1024
TURN_S = 0.001
"""Maximum seconds that a connection spends reading port messages in one time slice. Reading a request ends the slice early."""
PIECES = 256
"""Maximum number of queued buffers that are passed to one sendmsg() call."""
KERNEL_BUFFER = 64 * 1024
"""The socket's send buffer size (SO_SNDBUF) in bytes. The value is below the Linux maximum, so that the buffer can be enlarged
to send one final frame to a slow client."""


class _Piece(NamedTuple):
    """A chunk of bytes in the output queue of a client.

    - `last`: True if the chunk is the end of a frame.
    - `answer`: True if the chunk is the end of an answer to a request.
    """

    data: bytes
    last: bool = True
    answer: bool = False


class Connection:
    """Serves one client on a non-blocking socket, which this object owns.

    The callback `answer` handles a request: it returns the result as JSON, or raises CorolistenerError.
    """

    def __init__(
        self, own: socket.socket, peer: Peer, budget: Budget, sessions: Sessions, answer: Callable[[Request], Awaitable[bytes]]
    ) -> None:
        self._socket, self._budget, self._sessions, self._answer = own, budget, sessions, answer
        self._loop = asyncio.get_running_loop()
        self.uid, self.session = peer.uid, Session(peer, self._push, self._wake)
        self._decoder = Decoder(budget.limits.frame)
        self._tasks: dict[asyncio.Task[None], int] = {}
        """Maps the task of each pending request to the request id."""
        self._unsent: deque[_Piece] = deque()
        self._offset = 0
        """The number of bytes of the first queued piece that were already written to the socket."""
        self._unsent_bytes = self._unsent_answers = self._input_bytes = 0
        self._ignored = 0
        """The number of events and progress reports that were queued since the client last read from its socket."""
        self._blocked = self._reading = self._warned = self._ending = self._gone = False
        own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, KERNEL_BUFFER)

    def start(self) -> None:
        """Start serving the client."""
        self._sessions.open(self.session)
        self._await_input()

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for an answer, events or messages."""
        return bool(not self._reading or self._tasks or self._unsent or self.session.subscribed or self.session.ports)

    def _wake(self) -> None:
        self._budget.turns.add(self._turn)

    def _turn(self) -> None:
        if self.session.closed:
            return
        self._flush()
        if self._ending:
            if not self._tasks and not self._unsent:
                self.hang_up()
        elif not self._reading and not self._unsent_answers:
            # Backpressure: read the next request only after all queued answers have been sent.
            self._read()
        self._account()

    def _account(self) -> None:
        if not self.session.closed:
            before, self._input_bytes = self._input_bytes, self._decoder.held
            self._budget.held += self._input_bytes - before
            self._budget.check(self, behind=self._blocked or self._input_bytes > 0)

    # Input from the client

    def _await_input(self) -> None:
        self._reading = True
        self._loop.add_reader(self._socket.fileno(), self._readable)

    def _readable(self) -> None:
        self._reading = False
        self._loop.remove_reader(self._socket.fileno())
        self._wake()

    def _read(self) -> None:
        """Handle input for one time slice. The slice ends after one request, or after TURN_S seconds of port messages."""
        end = time.monotonic() + TURN_S
        while not self.session.paused:
            try:
                if (frame := self._next_frame()) is None:
                    return
                if "send" in frame:
                    self._sessions.send(self.session, frame)
                    if time.monotonic() < end:
                        continue
                elif "cancel" in frame:
                    self._cancel(frame["cancel"])
                elif not self._gone:
                    self._asked(*request_of(frame))
            except FrameError as error:
                self._tell("control-bad-frame", why=str(error))
                self._refuse(error.number, "bad-frame", str(error))
                self._ending = error.ends
            if self._decoder.held:
                self._wake()
            elif not self.session.closed:
                self._await_input()
            return

    def _next_frame(self) -> Frame | None:
        """Return the next frame; None if it has not arrived, or if the connection has ended. Raises FrameError."""
        if self.session.closed:
            return None
        data = b""
        while (frame := next(self._decoder.feed(data), None)) is None:
            try:
                if not (data := self._socket.recv(READ)):
                    raise ConnectionResetError
            except BlockingIOError:
                self._await_input()
                return None
            except OSError:
                self.hang_up()
                return None
        self._budget.active(self)
        return frame

    def _asked(self, number: int, verb: str, args: Frame) -> None:
        if len(self._tasks) >= REQUESTS:
            self._refuse(number, "busy", f"{REQUESTS} requests of this connection are still pending")
            return
        request = Request(verb, args, self.session, lambda fields: self._progress(number, fields))
        task = self._loop.create_task(self._charged(number, request))
        self._tasks[task] = number
        task.add_done_callback(self._answered)

    def _cancel(self, number: object) -> None:
        for task, its in self._tasks.items():
            if its == number:
                task.cancel()

    async def _charged(self, number: int, request: Request) -> None:
        await self._budget.turns.charged(self._carry_out(number, request))

    async def _carry_out(self, number: int, request: Request) -> None:
        try:
            self._reply(*answer_of(number, await self._answer(request)))
        except FrameError as error:
            self._refuse(number, "too-big", str(error))
        except CorolistenerError as error:
            self._refuse(number, error.code if isinstance(error, RequestRefused) else "failed", str(error))
        except Exception as error:  # noqa: BLE001 - one request must not crash the daemon; the error is logged
            self._tell("control-error", verb=request.verb, why=repr(error))
            self._refuse(number, "internal", f"{request.verb} failed inside the daemon; its log says why")

    def _answered(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if self._ending:
            self._wake()

    # Output to the client

    def _refuse(self, number: int | None, code: str, text: str) -> None:
        self._reply(encode({"id": number, "error": {"code": code, "text": one_line(text)}}))

    def _reply(self, *pieces: bytes) -> None:
        for data in pieces[:-1]:
            self._queue(_Piece(data, last=False))
        self._queue(_Piece(pieces[-1], answer=True))
        self._flush()
        self._account()

    def _progress(self, number: int, fields: Frame) -> None:
        self._queue(_Piece(encode({"id": number, "progress": fields})))
        self._flush()
        self._watch_pace(1)

    def _push(self, event: Frame) -> None:
        body = msgspec.json.encode(event)  # msgspec encodes bytes as base64, and is fast enough for a thousand subscribers
        self._queue(_Piece(LENGTH.pack(len(body)) + body))
        if not self._blocked:
            self._wake()
        self._watch_pace(event["event"] != "MESSAGES")

    def _queue(self, piece: _Piece) -> None:
        if not self.session.closed and not self._gone:
            self._unsent.append(piece)
            self._count(piece, 1)

    def _count(self, piece: _Piece, sign: int) -> None:
        self._unsent_bytes += sign * len(piece.data)
        self._unsent_answers += sign * piece.answer
        self._budget.count(piece.data, sign)

    def _flush(self) -> None:
        """Make one write to the socket. Any remaining data is written when the socket is writable again."""
        if self._blocked or not self._unsent:
            return
        pieces = [memoryview(piece.data) for piece in islice(self._unsent, PIECES)]
        pieces[0] = pieces[0][self._offset :]
        try:
            self._offset += self._socket.sendmsg(pieces, (), socket.MSG_NOSIGNAL)
        except BlockingIOError:
            pass
        # The client has disconnected; keep reading, because the client's last messages may still be in the socket.
        except OSError:
            self._gone, self._offset = True, self._unsent_bytes
        while self._unsent and self._offset >= len(self._unsent[0].data):
            self._offset -= len(self._unsent[0].data)
            self._count(self._unsent.popleft(), -1)
        if self._unsent:
            self._blocked = True
            self._loop.add_writer(self._socket.fileno(), self._writable)
        else:
            self._warned = False

    def _writable(self) -> None:
        self._blocked, self._ignored = False, 0
        self._loop.remove_writer(self._socket.fileno())
        self._budget.active(self)
        self._wake()

    def _watch_pace(self, events: int) -> None:
        """Warn the client when its unread output exceeds half of the limit. Disconnect the client at the full limit."""
        if self._blocked:
            self._ignored += events
        used = max(self._ignored / QUEUED, self._unsent_bytes / self._budget.limits.unread)
        if used > 1:
            self.drop_slow()
        elif used > 0.5 and not self._warned and self._unsent:
            self._warned = True
            self._tell_slow(final=False)
        if self._blocked:
            self._account()

    def _tell_slow(self, final: bool) -> int:
        """Warn the client that it reads too slowly, and return the index of this SLOW event in the queue.

        The event is queued right after the frame that is being written.
        """
        piece = _Piece(encode({"event": "SLOW", "final": final}))
        place = next((at + 1 for at, each in enumerate(self._unsent) if each.last), 0)
        self._unsent.insert(place, piece)
        self._count(piece, 1)
        return place

    def drop_slow(self) -> None:
        """Disconnect a client that reads too slowly, after sending a final SLOW event as the reason."""
        if self.session.closed:
            return
        self._tell("control-slow", name=self.session.name, unread_bytes=str(self._unsent_bytes), queued=str(len(self._unsent)))
        self._discard(keep=self._tell_slow(final=True) + 1)
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16 * KERNEL_BUFFER)
        self._blocked = False
        self.hang_up()

    def _discard(self, keep: int) -> None:
        while len(self._unsent) > keep:
            self._count(self._unsent.pop(), -1)

    def hang_up(self) -> None:
        """Close the connection without waiting for the client to read."""
        if self.session.closed:
            return
        self._flush()
        self._discard(keep=0)
        self._loop.remove_reader(self._socket.fileno())
        self._loop.remove_writer(self._socket.fileno())
        self._socket.close()
        self._decoder = Decoder()  # free the input buffer now, without waiting for this connection to be garbage-collected
        self._budget.held -= self._input_bytes
        self._budget.forget(self)
        for task in self._tasks:
            task.cancel()
        self._sessions.close(self.session)

    def _tell(self, code: str, **fields: str) -> None:
        self._budget.note(code, {"pid": str(self.session.peer.pid), "uid": str(self.uid), **fields})
