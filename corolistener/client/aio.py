"""The asyncio client. It offers the methods of corolistener.client.Client as coroutines, with the same results and errors.

    from corolistener.client import aio

    async with await aio.connect() as cluster:
        await cluster.subscribe(voter=False)
        async for event in cluster.events():
            print(event, await cluster.quorate())

Several tasks may share one session. At most 16 requests can be pending. No events or messages are lost when a call is
cancelled. Cancelling barrier() withdraws this node from the barrier. Any other cancelled request may still take effect.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self

from corolistener.client import calls
from corolistener.client.link import AGAIN_S, SILENCE_S, Link
from corolistener.client.records import Event
from corolistener.wire.control.frames import ADMIN, CLIENT, RUN_DIRECTORY

if TYPE_CHECKING:
    from corolistener.client.link import Steps, T

__all__ = ["Client", "connect", "connect_admin"]
P = ParamSpec("P")


async def connect(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S, name: str | None = None) -> Client:
    """Return a session on the client socket, like corolistener.client.connect. Raises ClientError."""
    return await _connect_with_retry(Link(f"{run_dir}/{CLIENT}", timeout_s, name))


async def connect_admin(run_dir: str = RUN_DIRECTORY, timeout_s: float = SILENCE_S) -> Client:
    """Return a session on the admin socket, like corolistener.client.connect_admin. Raises ClientError."""
    return await _connect_with_retry(Link(f"{run_dir}/{ADMIN}", timeout_s, None))


async def _connect_with_retry(link: Link) -> Client:
    end = time.monotonic() + link.timeout_s
    while not link.connect(end):  # noqa: ASYNC110 - the kernel has no event for free space in a listen backlog
        await asyncio.sleep(AGAIN_S)
    return Client(link)


def _as_async_method(
    call: Callable[Concatenate[Link, P], Steps[T]],
) -> Callable[Concatenate[Client, P], Coroutine[Any, Any, T]]:
    """Convert a generator from client/calls into a coroutine method. The method runs the generator to completion."""

    async def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        # Always yield to the event loop. Otherwise, a loop of calls that never wait would starve other tasks.
        await asyncio.sleep(0)
        steps = call(self._link, *args, **kwargs)
        try:
            while True:
                await self._wait_for_socket(next(steps))
        except StopIteration as done:
            result: T = done.value
            return result
        finally:
            steps.close()

    calls.describe(method, call)
    return method


class Client:
    """A session, as returned by connect() or connect_admin(). Supports `async with`. Use it in only one event loop."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._loop = asyncio.get_running_loop()
        self._ready: asyncio.Future[None] | None = None
        # wake all waiting tasks, because one task may read the answer to another task's request
        link.changed = self._wake_waiting_tasks

    async def _wait_for_socket(self, end: float | None) -> None:
        if self._ready is None:
            self._ready = self._loop.create_future()
            self._loop.add_reader(self._link.socket.fileno(), self._wake_waiting_tasks)
        if self._link.unsent:
            self._loop.add_writer(self._link.socket.fileno(), self._wake_waiting_tasks)
        await asyncio.wait([self._ready], timeout=None if end is None else end - time.monotonic())

    def _wake_waiting_tasks(self) -> None:
        if self._ready is not None:
            self._loop.remove_reader(self._link.socket.fileno())
            self._loop.remove_writer(self._link.socket.fileno())
            self._ready.set_result(None)
            self._ready = None

    @property
    def timeout_s(self) -> float:
        """The timeout in seconds for an answer from the daemon. A new value applies to the next request."""
        return self._link.timeout_s

    @timeout_s.setter
    def timeout_s(self, seconds: float) -> None:
        self._link.timeout_s = seconds

    status = _as_async_method(calls.status)
    info = _as_async_method(calls.info)
    quorate = _as_async_method(calls.quorate)
    nodes = _as_async_method(calls.nodes)
    node = _as_async_method(calls.node)
    subscribe = _as_async_method(calls.subscribe)
    next_event = _as_async_method(calls.next_event)
    reply_shutdown = _as_async_method(calls.reply_shutdown)
    bind = _as_async_method(calls.bind)
    unbind = _as_async_method(calls.unbind)
    listeners = _as_async_method(calls.listeners)
    is_listening = _as_async_method(calls.is_listening)
    send = _as_async_method(calls.send)
    flush = _as_async_method(calls.flush)
    receive = _as_async_method(calls.receive)
    barrier = _as_async_method(calls.barrier)
    register_quorum_device = _as_async_method(calls.register_quorum_device)
    poll_quorum_device = _as_async_method(calls.poll_quorum_device)
    unregister_quorum_device = _as_async_method(calls.unregister_quorum_device)
    quorum_device = _as_async_method(calls.quorum_device)
    set_expected = _as_async_method(calls.set_expected)
    set_votes = _as_async_method(calls.set_votes)
    kill = _as_async_method(calls.kill)
    leave = _as_async_method(calls.leave)
    reload = _as_async_method(calls.reload)
    set_debug = _as_async_method(calls.set_debug)
    request = _as_async_method(calls.request)
    close = _as_async_method(calls.close)

    async def events(self, timeout: float | None = None, messages: bool = False) -> AsyncIterator[Event]:  # noqa: ASYNC109
        """Yield the results of next_event() until no event arrives for `timeout` seconds. By default there is no timeout."""
        while (event := await self.next_event(timeout, messages)) is not None:
            yield event

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        try:
            if error is None:
                await self.close()
        finally:
            self._link.close()
