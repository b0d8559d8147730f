"""The socket of a session, and the data received from it. Nothing in this module blocks.

A call that must wait is a generator (`Steps`), which yields its deadline as a time.monotonic() value, or None for no deadline.
A driver resumes the generator when the socket is ready or the deadline has passed. The two drivers are client/session and
client/aio.
"""

from __future__ import annotations

import binascii
import os
import select
import socket
import sys
import time
from collections import deque

from corolistener.client.person import find_user
from corolistener.client.records import EVENTS, Event, Message, Slow
from corolistener.errors import CorolistenerError
from corolistener.wire.control.frames import ADMIN, Decoder, FrameError, encode

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from typing import Any, TypeVar

    T = TypeVar("T")
    Steps = Generator[float | None, None, T]

SILENCE_S = 5.0
"""The default timeout in seconds. If the daemon does not answer within this time, it is considered stuck."""
AGAIN_S = 0.01
"""Seconds between two attempts to connect while the daemon's queue of connections is full."""
READ = 1 << 16
READS = 16
KEPT_MOST = 256 << 20
KEPT_COST = 400
"""KEPT_MOST limits the total size of the queued events and messages. KEPT_COST is the overhead per entry. Both are in bytes."""


class ClientError(CorolistenerError):
    """The session has ended, because the daemon is unreachable or sent an invalid answer. `why` is the human-readable
    reason."""

    def __init__(self, why: str) -> None:
        self.why = why
        super().__init__(why)


class Link:
    """A connection to the daemon. The callback `changed` runs after data was read or written, and before the socket closes."""

    def __init__(self, path: str, timeout_s: float, name: str | None) -> None:
        self.path = path
        self.timeout_s = timeout_s
        self.name = name or ascii(os.path.basename(sys.argv[0]).lstrip("-"))[1:-1][:64] or "python"
        self.user = find_user() if os.path.basename(path) == ADMIN else ""
        self.changed: Callable[[], None] = lambda: None
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.socket.setblocking(False)
        self.unsent = bytearray()
        self.last_id = 0
        self.answers: dict[int, deque[dict[str, Any]]] = {}
        """The frames received so far for each pending request, by request id."""
        self.events: deque[tuple[int, Event]] = deque()
        self.messages: deque[tuple[int, Event]] = deque()
        """Each entry of `events` and `messages` includes its frame number, so that both queues can be read in order of
        arrival."""
        self.subscribed = self.unflushed = self.refused = False
        self.failure = ""
        self._decoder = Decoder()
        self._frames = self._kept = 0
        self._selectable: tuple[select.epoll, int] | None = None
        self._signalled = False

    def connect(self, end: float) -> bool:
        """Try to connect, and return True on success.

        Returns False if the caller should retry: the daemon's listen backlog is full and the deadline `end` has not passed.
        Raises ClientError for any other failure.
        """
        try:
            self.socket.connect(self.path)
        except OSError as error:
            if isinstance(error, BlockingIOError) and time.monotonic() < end:
                return False
            self.close()
            raise ClientError(_explain_connect_error(self.path, error)) from None
        return True

    def cancel(self, number: int) -> None:
        """Ask the daemon to cancel the request with the id `number`. A cancelled request gets no answer."""
        self.unsent += encode({"cancel": number})
        self._write_and_read()

    def until(self, condition: Callable[[], object], timeout_s: float | None) -> Steps[bool]:
        """Read and write until `condition` is true. Return False after `timeout_s` seconds. Raises ClientError."""
        end = None if timeout_s is None else time.monotonic() + timeout_s
        while not condition():
            self._write_and_read()
            if condition():
                break
            if self.failure:
                self.unflushed = False  # close() need not report the failure again
                raise ClientError(self.failure)
            if end is not None and time.monotonic() >= end:
                return False
            yield end
        return True

    def require(self, condition: Callable[[], object], timeout_s: float | None) -> Steps[None]:
        """Like until(), but a timeout ends the session. Raises ClientError."""
        if not (yield from self.until(condition, timeout_s)):
            self.unflushed = False
            raise self.fail(f"the daemon did not respond for {timeout_s:g} s")

    def arrival(self, condition: Callable[[], object], timeout_s: float | None) -> Steps[bool]:
        """Like until(), but if the timeout expires in the middle of a frame, also wait for the rest of that frame.

        The first part of the frame has made the descriptor from fileno() readable, so the caller expects an event.
        """
        if not (yield from self.until(condition, timeout_s)) and self._decoder.held:
            begun = self._frames
            yield from self.until(lambda: self._frames > begun, self.timeout_s)
        return bool(condition())

    def _write_and_read(self) -> None:
        if self.failure:
            return
        wrote = self._write_unsent()
        if self._read_frames() or wrote:
            self._update_eventfd()
            self.changed()

    def _write_unsent(self) -> bool:
        try:
            count = self.socket.send(self.unsent, socket.MSG_NOSIGNAL) if self.unsent else 0
        except OSError:  # the send buffer is full, or the daemon has closed the socket (its last frame says why)
            return False
        del self.unsent[:count]
        return count > 0

    def _read_frames(self) -> bool:
        """Read the available data, up to READS * READ bytes. Returns False if no data has arrived."""
        for count in range(READS):
            try:
                if not (data := self.socket.recv(READ)):
                    raise ConnectionResetError
                for frame in self._decoder.feed(data):
                    self._route_frame(frame)
            except BlockingIOError:
                return count > 0
            except OSError:
                self.fail("the daemon hung up")
            except (FrameError, KeyError, TypeError, ValueError) as error:
                self.fail(f"an invalid frame: {error}")
            if self.failure:
                break
        return True

    def _route_frame(self, frame: dict[str, Any]) -> None:
        self._frames += 1
        match frame.pop("event", None):
            case None if frame.get("id") is None:  # the daemon could not parse a request, or has too many connections
                self.fail(str(frame["error"]["text"]))
            case None:
                self.answers.get(frame["id"], deque()).append(frame)
            case "MESSAGES":
                for data in map(binascii.a2b_base64, frame.pop("data")):
                    self.messages.append((self._frames, Message(**frame, data=data)))
                    self._kept += len(data)
            case "SLOW" if frame["final"]:
                self.fail("the daemon hung up, because this program read its events and messages too slowly")
            case "SLOW":
                self.events.append((self._frames, Slow()))
            case kind:
                self.refused |= kind == "SEND_REFUSED"
                self.events.append((self._frames, EVENTS[kind](**frame) if kind in EVENTS else Event(kind=kind, **frame)))
        if self._kept + KEPT_COST * self.waiting() > KEPT_MOST:
            self.fail(f"{self.waiting()} events and messages are unread: call receive(), events() or dispatch() more often")

    def waiting(self) -> int:
        """Return the number of queued events and messages that the program has not read yet."""
        return len(self.events) + len(self.messages)

    def take(self, queue: deque[tuple[int, Event]] | None = None) -> Event:
        """Remove and return the oldest entry of `queue`. If `queue` is None, choose the oldest of all events and messages."""
        if queue is None:
            queue = min(filter(None, (self.events, self.messages)), key=lambda each: each[0][0])
        _, event = queue.popleft()
        if isinstance(event, Message):
            self._kept -= len(event.data)
        self._update_eventfd()
        return event

    def fileno(self) -> int:
        """Return an epoll descriptor that watches the socket and an eventfd. The eventfd is readable while events are
        queued."""
        if self._selectable is None:
            if self.failure:
                raise ClientError(self.failure)
            self._selectable = both, kept = select.epoll(), os.eventfd(0)
            both.register(self.socket, select.EPOLLIN)
            both.register(kept, select.EPOLLIN)
            self._update_eventfd()
        return self._selectable[0].fileno()

    def _update_eventfd(self) -> None:
        if self._selectable is not None and self._signalled != bool(self.failure or self.waiting()):
            self._signalled = not self._signalled
            if self._signalled:
                os.eventfd_write(self._selectable[1], 1)
            else:
                os.eventfd_read(self._selectable[1])

    def fail(self, why: str) -> ClientError:
        """End the session, and return the error. Queued events and messages can still be read."""
        self.failure = self.failure or f"{self.path}: {why}"
        self.changed()
        self.socket.close()
        self._update_eventfd()
        return ClientError(f"{self.path}: {why}")

    def close(self) -> None:
        """End the session and release its descriptors."""
        self.unflushed = False
        self.fail("the session is closed")
        if self._selectable is not None:
            (both, kept), self._selectable = self._selectable, None
            both.close()
            os.close(kept)


def _advice_without_daemon(run: str) -> str:
    """Return the advice for a host without a daemon. cli/run leaves the last daemon's error, which only root can read."""
    start = "start it with `systemctl start corolistener`"
    repair = f"see `journalctl -u corolistener`; after the repair, {start}"
    try:
        with open(f"{run}/failure", encoding="utf-8", errors="replace") as file:
            return f"its last start failed: {file.read(500)}; {repair}"
    except PermissionError:
        return f"its last start failed; {repair}"
    except OSError:
        return start


def _explain_connect_error(path: str, error: OSError) -> str:
    if isinstance(error, PermissionError):
        return f"{path}: permission denied; run as root, or as a member of [control] group for read-only access"
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return f"no daemon at {path}; {_advice_without_daemon(os.path.dirname(path))}"
    if isinstance(error, BlockingIOError):
        return f"{path}: the daemon is not accepting connections"
    return f"{path}: {error.strerror or error}"
