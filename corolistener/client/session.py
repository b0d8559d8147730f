"""The synchronous client. help(corolistener.client) is its manual."""

from __future__ import annotations

import os
import select
import time

from corolistener.client import calls
from corolistener.client.link import AGAIN_S, READ, SILENCE_S, ClientError, Link
from corolistener.client.records import Event
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.wire.control.frames import ADMIN, CLIENT, RUN_DIRECTORY, Decoder, FrameError, encode

__all__ = ["Client", "connect", "connect_admin", "connect_to_read"]
__all__ += ["ADMIN", "CLIENT", "POLL_MOST_S", "READ", "RUN_DIRECTORY", "SILENCE_S"]
__all__ += [
    "ClientError",
    "CorolistenerError",
    "Decoder",
    "FrameError",
    "RequestRefused",
    "encode",
]  # programs import them here

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Concatenate, ParamSpec, Self

    from corolistener.client.link import Steps, T

    P = ParamSpec("P")

POLL_MOST_S = 86_400
"""The maximum timeout for one poll() call, because poll() rejects very large values. A longer wait uses several calls."""


def connect(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S, name: str | None = None) -> Client:
    """Return a session on the client socket, which is open to root and to the group in `[control] group`.

    Raises ClientError. In libcman: cman_init.

    - `run_dir`: the daemon's run directory (`[paths] run`).
    - `timeout_s`: the timeout in seconds for an answer from the daemon.
    - `name`: the name that operators see for this program. The default is the program's name.
    """
    return Client(f"{run_dir}/{CLIENT}", timeout_s, name)


def connect_to_read(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S) -> Client:
    """Return a session for read-only requests. Raises ClientError.

    Root connects to the admin socket, so that other users cannot delay root's requests.
    """
    return (connect_admin if os.geteuid() == 0 else connect)(run_dir, timeout_s)


def connect_admin(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S) -> Client:
    """Return a session on the admin socket, which is open only to root.

    Admin sessions do not support events or ports. Raises ClientError.
    """
    return Client(f"{run_dir}/{ADMIN}", timeout_s)


def _as_blocking_method(call: Callable[Concatenate[Link, P], Steps[T]]) -> Callable[Concatenate[Client, P], T]:
    """Wrap a generator from client/calls in a blocking method that runs the generator to completion."""

    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        link = self._link
        steps = call(link, *args, **kwargs)
        try:
            while True:
                end = next(steps)
                waiting = select.poll()
                waiting.register(link.socket, select.POLLIN | (select.POLLOUT if link.unsent else 0))
                waiting.poll(None if end is None else 1000 * min(max(0, end - time.monotonic()), POLL_MOST_S))
        except StopIteration as done:
            result: T = done.value
            return result
        finally:
            steps.close()

    calls.describe(method, call)
    return method


class Client:
    """A session with the daemon, usable as a context manager. Only one thread may use a session at a time.

    Every method can raise ClientError, which ends the session. Some methods list "Refusals", which are codes of the exception
    RequestRefused. The session stays usable after a refusal. In addition, any request can be refused with bad-request for an
    invalid argument, or with not-permitted if the session uses the wrong socket.
    """

    def __init__(self, path: str, timeout_s: float = SILENCE_S, name: str | None = None) -> None:
        """Connect to the socket at `path`. connect() describes the other arguments. Raises ClientError."""
        self.path = path
        self._link = Link(path, timeout_s, name)
        end = time.monotonic() + timeout_s
        while not self._link.connect(end):
            time.sleep(AGAIN_S)

    @property
    def timeout_s(self) -> float:
        """The timeout in seconds for an answer from the daemon. A new value applies to the next request."""
        return self._link.timeout_s

    @timeout_s.setter
    def timeout_s(self, seconds: float) -> None:
        self._link.timeout_s = seconds

    status = _as_blocking_method(calls.status)
    info = _as_blocking_method(calls.info)
    quorate = _as_blocking_method(calls.quorate)
    nodes = _as_blocking_method(calls.nodes)
    node = _as_blocking_method(calls.node)
    subscribe = _as_blocking_method(calls.subscribe)
    next_event = _as_blocking_method(calls.next_event)
    dispatch = _as_blocking_method(calls.dispatch)
    reply_shutdown = _as_blocking_method(calls.reply_shutdown)
    bind = _as_blocking_method(calls.bind)
    unbind = _as_blocking_method(calls.unbind)
    listeners = _as_blocking_method(calls.listeners)
    is_listening = _as_blocking_method(calls.is_listening)
    send = _as_blocking_method(calls.send)
    flush = _as_blocking_method(calls.flush)
    receive = _as_blocking_method(calls.receive)
    barrier = _as_blocking_method(calls.barrier)
    register_quorum_device = _as_blocking_method(calls.register_quorum_device)
    poll_quorum_device = _as_blocking_method(calls.poll_quorum_device)
    unregister_quorum_device = _as_blocking_method(calls.unregister_quorum_device)
    quorum_device = _as_blocking_method(calls.quorum_device)
    set_expected = _as_blocking_method(calls.set_expected)
    set_votes = _as_blocking_method(calls.set_votes)
    kill = _as_blocking_method(calls.kill)
    leave = _as_blocking_method(calls.leave)
    reload = _as_blocking_method(calls.reload)
    set_debug = _as_blocking_method(calls.set_debug)
    request = _as_blocking_method(calls.request)
    close = _as_blocking_method(calls.close)

    def events(self, timeout: float | None = None, messages: bool = False) -> Iterator[Event]:
        """Return an iterator that calls next_event(). It stops if no event arrives for `timeout` seconds (default: no limit).

        Unless subscribe() was called, the session subscribes as a voter, which must answer shutdown requests. The loop body may
        call any method of the client.
        """
        self.subscribe()
        return iter(lambda: self.next_event(timeout, messages), None)

    def fileno(self) -> int:
        """Return a file descriptor for select, poll or epoll. It does not change until close(). In libcman: cman_get_fd.

        The descriptor is readable exactly when dispatch() would deliver an event or a message, or raise ClientError. This holds
        even if another call has already moved the data from the socket to a buffer. Do not read from the descriptor or close
        it.
        """
        return self._link.fileno()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error is None:
            self.close()
        else:
            self._link.close()
