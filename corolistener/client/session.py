"""The synchronous client. help(corolistener.client) is its manual."""

from __future__ import annotations

import os
import select
import time

from corolistener.client import calls
from corolistener.client.link import AGAIN_S, SILENCE_S, Link
from corolistener.client.records import Event
from corolistener.wire.control.frames import ADMIN, CLIENT, RUN_DIRECTORY

TYPE_CHECKING = False  # importing typing takes longer than asking the daemon
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Concatenate, ParamSpec, Self

    from corolistener.client.link import Steps, T

    P = ParamSpec("P")

POLL_MOST_S = 86_400
"""The longest timeout for one call of poll(), which refuses very large values. A longer wait uses several calls."""


def connect(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S, name: str | None = None) -> Client:
    """Return a session on the client socket, for root and `[control] group`. Raises ClientError. In libcman: cman_init.

    `run_dir` is `[paths] run` of the daemon. `timeout_s`: seconds that the daemon may take for an answer. `name` identifies a
    voter or listener to operators; by default it is the name of the program.
    """
    return Client(f"{run_dir}/{CLIENT}", timeout_s, name)


def connect_to_read(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S) -> Client:
    """Return a session for reading. Root gets the admin socket, where other users cannot delay it. Raises ClientError."""
    return (connect_admin if os.geteuid() == 0 else connect)(run_dir, timeout_s)


def connect_admin(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S) -> Client:
    """Return a session on the admin socket, for root. It has no events and no ports. Raises ClientError."""
    return Client(f"{run_dir}/{ADMIN}", timeout_s)


def _blocking(call: Callable[Concatenate[Link, P], Steps[T]]) -> Callable[Concatenate[Client, P], T]:
    """Return the method that runs a call to its end."""

    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        link = self._link
        steps = call(link, *args, **kwargs)
        try:
            while True:
                end, waiting = next(steps), select.poll()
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
    """A session, and a context manager. Only one thread may use it at a time.

    Every method may raise ClientError, which ends the session. "Refusals" are codes of RequestRefused, after which the session
    continues. Besides these, a wrong argument gives bad-request, and the wrong socket not-permitted.
    """

    def __init__(self, path: str, timeout_s: float = SILENCE_S, name: str | None = None) -> None:
        """Connect to the socket at `path`. connect() describes the other arguments. Raises ClientError."""
        self.path, self._link = path, Link(path, timeout_s, name)
        end = time.monotonic() + timeout_s
        while not self._link.connect(end):
            time.sleep(AGAIN_S)

    status = _blocking(calls.status)
    info = _blocking(calls.info)
    quorate = _blocking(calls.quorate)
    nodes = _blocking(calls.nodes)
    node = _blocking(calls.node)
    subscribe = _blocking(calls.subscribe)
    next_event = _blocking(calls.next_event)
    dispatch = _blocking(calls.dispatch)
    reply_shutdown = _blocking(calls.reply_shutdown)
    bind = _blocking(calls.bind)
    unbind = _blocking(calls.unbind)
    listeners = _blocking(calls.listeners)
    is_listening = _blocking(calls.is_listening)
    send = _blocking(calls.send)
    flush = _blocking(calls.flush)
    receive = _blocking(calls.receive)
    barrier = _blocking(calls.barrier)
    register_quorum_device = _blocking(calls.register_quorum_device)
    poll_quorum_device = _blocking(calls.poll_quorum_device)
    unregister_quorum_device = _blocking(calls.unregister_quorum_device)
    quorum_device = _blocking(calls.quorum_device)
    set_expected = _blocking(calls.set_expected)
    set_votes = _blocking(calls.set_votes)
    kill = _blocking(calls.kill)
    leave = _blocking(calls.leave)
    reload = _blocking(calls.reload)
    set_debug = _blocking(calls.set_debug)
    request = _blocking(calls.request)
    close = _blocking(calls.close)

    def events(self, timeout: float | None = None, messages: bool = False) -> Iterator[Event]:
        """Return an iterator over next_event(). It ends when nothing has come for `timeout` seconds; by default never.

        Subscribes as a voter, unless subscribe() was called. The body of the loop may call every method.
        """
        self.subscribe()
        return iter(lambda: self.next_event(timeout, messages), None)

    def fileno(self) -> int:
        """Return a descriptor for select, poll or epoll. It is the same until close(). In libcman: cman_get_fd.

        It is readable exactly when dispatch() has an event, a message or a ClientError, even if another call has already read
        that from the socket. Do not read it or close it.
        """
        return self._link.fileno()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error is None:
            self.close()
        else:
            self._link.close()
