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
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.control.frames import LENGTH, QUEUED, Decoder, FrameError, encode, parse_request, wrap_ok_answer

REQUESTS = 16
"""Maximum number of unanswered requests per connection. Further requests are refused with the error `busy`."""
READ = 64 * 1024
USER_MOST = 64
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
        self._socket = own
        self._budget = budget
        self._sessions = sessions
        self._answer = answer
        self._loop = asyncio.get_running_loop()
        self.uid = peer.uid
        self.session = Session(peer, self._push_event, self._schedule_time_slice)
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
        self._watch_for_input()

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for an answer, events or messages."""
        return bool(not self._reading or self._tasks or self._unsent or self.session.subscribed or self.session.ports)

    def _schedule_time_slice(self) -> None:
        self._budget.turns.schedule(self._run_time_slice)

    def _run_time_slice(self) -> None:
        if self.session.closed:
            return
        self._flush_output()
        if self._ending:
            if not self._tasks and not self._unsent:
                self.disconnect()
        elif not self._reading and not self._unsent_answers:
            # Backpressure: read the next request only after all queued answers have been sent.
            self._handle_input()
        self._report_buffer_usage()

    def _report_buffer_usage(self) -> None:
        if not self.session.closed:
            before, self._input_bytes = self._input_bytes, self._decoder.held
            self._budget.held += self._input_bytes - before
            self._budget.enforce_memory_limit(self, behind=self._blocked or self._input_bytes > 0)

    # Input from the client

    def _watch_for_input(self) -> None:
        self._reading = True
        self._loop.add_reader(self._socket.fileno(), self._on_readable)

    def _on_readable(self) -> None:
        self._reading = False
        self._loop.remove_reader(self._socket.fileno())
        self._schedule_time_slice()

    def _handle_input(self) -> None:
        """Handle input for one time slice. The slice ends after one request, or after TURN_S seconds of port messages."""
        end = time.monotonic() + TURN_S
        while not self.session.paused:
            try:
                if (frame := self._read_next_frame()) is None:
                    return
                if "send" in frame:
                    self._sessions.send(self.session, frame)
                    if time.monotonic() < end:
                        continue
                elif "cancel" in frame:
                    self._cancel_request(frame["cancel"])
                elif not self._gone:
                    self._start_request(*parse_request(frame), frame.get("user"))
            except FrameError as error:
                self._log_about_client("control-bad-frame", why=str(error))
                self._send_error(error.number, "bad-frame", str(error))
                self._ending = error.ends
            if self._decoder.held:
                self._schedule_time_slice()
            elif not self.session.closed:
                self._watch_for_input()
            return

    def _read_next_frame(self) -> Frame | None:
        """Return the next frame; None if it has not arrived, or if the connection has ended. Raises FrameError."""
        if self.session.closed:
            return None
        data = b""
        while (frame := next(self._decoder.feed(data), None)) is None:
            try:
                if not (data := self._socket.recv(READ)):
                    raise ConnectionResetError
            except BlockingIOError:
                self._watch_for_input()
                return None
            except OSError:
                self.disconnect()
                return None
        self._budget.mark_active(self)
        return frame

    def _start_request(self, number: int, verb: str, args: Frame, user: object) -> None:
        if len(self._tasks) >= REQUESTS:
            self._send_error(number, "busy", f"{REQUESTS} requests of this connection are still pending")
            return
        person = replace_control_characters(user[:USER_MOST]) if isinstance(user, str) and self.session.peer.admin else ""
        request = Request(verb, args, self.session, lambda fields: self._send_progress(number, fields), person)
        task = self._loop.create_task(self._run_request_charged(number, request))
        self._tasks[task] = number
        task.add_done_callback(self._on_request_done)

    def _cancel_request(self, number: object) -> None:
        for task, its in self._tasks.items():
            if its == number:
                task.cancel()

    async def _run_request_charged(self, number: int, request: Request) -> None:
        await self._budget.turns.charge_cpu_time_of(self._run_request(number, request))

    async def _run_request(self, number: int, request: Request) -> None:
        try:
            self._send_reply(*wrap_ok_answer(number, await self._answer(request)))
        except FrameError as error:
            self._send_error(number, "too-big", str(error))
        except CorolistenerError as error:
            self._send_error(number, error.code if isinstance(error, RequestRefused) else "failed", str(error))
        except Exception as error:  # noqa: BLE001 - one request must not crash the daemon; the error is logged
            self._log_about_client("control-error", verb=request.verb, why=repr(error))
            self._send_error(number, "internal", f"{request.verb} failed inside the daemon; its log says why")

    def _on_request_done(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if self._ending:
            self._schedule_time_slice()

    # Output to the client

    def _send_error(self, number: int | None, code: str, text: str) -> None:
        self._send_reply(encode({"id": number, "error": {"code": code, "text": replace_control_characters(text)}}))

    def _send_reply(self, *pieces: bytes) -> None:
        for data in pieces[:-1]:
            self._queue_output(_Piece(data, last=False))
        self._queue_output(_Piece(pieces[-1], answer=True))
        self._flush_output()
        self._report_buffer_usage()

    def _send_progress(self, number: int, fields: Frame) -> None:
        self._queue_output(_Piece(encode({"id": number, "progress": fields})))
        self._flush_output()
        self._warn_or_drop_if_slow(1)

    def _push_event(self, event: Frame) -> None:
        body = msgspec.json.encode(event)  # msgspec encodes bytes as base64, and is fast enough for a thousand subscribers
        self._queue_output(_Piece(LENGTH.pack(len(body)) + body))
        if not self._blocked:
            self._schedule_time_slice()
        self._warn_or_drop_if_slow(event["event"] != "MESSAGES")

    def _queue_output(self, piece: _Piece) -> None:
        if not self.session.closed and not self._gone:
            self._unsent.append(piece)
            self._count_unsent_piece(piece, 1)

    def _count_unsent_piece(self, piece: _Piece, sign: int) -> None:
        self._unsent_bytes += sign * len(piece.data)
        self._unsent_answers += sign * piece.answer
        self._budget.count_queued_bytes(piece.data, sign)

    def _flush_output(self) -> None:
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
            self._gone = True
            self._offset = self._unsent_bytes
        while self._unsent and self._offset >= len(self._unsent[0].data):
            self._offset -= len(self._unsent[0].data)
            self._count_unsent_piece(self._unsent.popleft(), -1)
        if self._unsent:
            self._blocked = True
            self._loop.add_writer(self._socket.fileno(), self._on_writable)
        else:
            self._warned = False

    def _on_writable(self) -> None:
        self._blocked = False
        self._ignored = 0
        self._loop.remove_writer(self._socket.fileno())
        self._budget.mark_active(self)
        self._schedule_time_slice()

    def _warn_or_drop_if_slow(self, events: int) -> None:
        """Warn the client when its unread output exceeds half of the limit. Disconnect the client at the full limit."""
        if self._blocked:
            self._ignored += events
        used = max(self._ignored / QUEUED, self._unsent_bytes / self._budget.limits.unread)
        if used > 1:
            self.disconnect_slow_reader()
        elif used > 0.5 and not self._warned and self._unsent:
            self._warned = True
            self._queue_slow_event(final=False)
        if self._blocked:
            self._report_buffer_usage()

    def _queue_slow_event(self, final: bool) -> int:
        """Warn the client that it reads too slowly, and return the index of this SLOW event in the queue.

        The event is queued right after the frame that is being written.
        """
        piece = _Piece(encode({"event": "SLOW", "final": final}))
        place = next((at + 1 for at, each in enumerate(self._unsent) if each.last), 0)
        self._unsent.insert(place, piece)
        self._count_unsent_piece(piece, 1)
        return place

    def disconnect_slow_reader(self) -> None:
        """Disconnect a client that reads too slowly, after sending a final SLOW event as the reason."""
        if self.session.closed:
            return
        self._log_about_client(
            "control-slow", name=self.session.name, unread_bytes=str(self._unsent_bytes), queued=str(len(self._unsent))
        )
        self._discard_unsent(keep=self._queue_slow_event(final=True) + 1)
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16 * KERNEL_BUFFER)
        self._blocked = False
        self.disconnect()

    def _discard_unsent(self, keep: int) -> None:
        while len(self._unsent) > keep:
            self._count_unsent_piece(self._unsent.pop(), -1)

    def disconnect(self) -> None:
        """Close the connection without waiting for the client to read."""
        if self.session.closed:
            return
        self._flush_output()
        self._discard_unsent(keep=0)
        self._loop.remove_reader(self._socket.fileno())
        self._loop.remove_writer(self._socket.fileno())
        self._socket.close()
        self._decoder = Decoder()  # free the input buffer now, without waiting for this connection to be garbage-collected
        self._budget.held -= self._input_bytes
        self._budget.remove_client(self)
        for task in self._tasks:
            task.cancel()
        self._sessions.close(self.session)

    def _log_about_client(self, code: str, **fields: str) -> None:
        self._budget.log_rate_limited(code, {"pid": str(self.session.peer.pid), "uid": str(self.uid), **fields})
