"""Runs work that may hang in a thread of its own.

asyncio.to_thread shares few threads among all its users. One external system that hangs (a name server, a disk) therefore stops
the others, and keeps the process from ending. Here each call has its own thread, and the process does not wait for it at exit.
"""

import asyncio
import atexit
import concurrent.futures
import os
import sys
import threading
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def started(function: Callable[[], T]) -> concurrent.futures.Future[T]:
    """Start the function and return its future. To give up waiting, drop the future: the function continues alone."""
    result: concurrent.futures.Future[T] = concurrent.futures.Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(function())
        except BaseException as error:  # noqa: BLE001 - not handled here, but carried to whoever awaits it
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return result


async def detached(function: Callable[[], T]) -> T:
    """The function's result or exception. If this call is cancelled, the function continues and its result is dropped."""
    return await asyncio.wrap_future(started(function))


def abandon(status: int) -> None:
    """If threads still run when the program exits, end with this status before the interpreter frees their state.

    Python 3.11.2 crashes if such a thread has just started another one.
    """

    def end() -> None:
        if threading.active_count() > 1:
            try:
                sys.stdout.flush()
                sys.stderr.flush()
            finally:
                os._exit(status)

    atexit.register(end)  # it runs after Python has waited for ordinary threads
