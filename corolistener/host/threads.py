"""Runs calls that may hang, each in its own thread.

asyncio.to_thread shares a small thread pool among all callers. A single hanging system (a name server, a disk) could exhaust
that pool, block all other calls, and prevent the process from exiting. Here each call has its own thread, and the process does
not wait for that thread at exit.
"""

import _thread
import asyncio
import atexit
import concurrent.futures
import os
import sys
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from corolistener.host import realtime

T = TypeVar("T")
_running: set[object] = set()


def start_thread(function: Callable[[], T], urgent: bool = False) -> concurrent.futures.Future[T]:
    """Run the function in a new thread and return a future. If the caller drops the future, the function keeps running.

    An `urgent` thread has the caller's real-time priority from its start. Its child processes do not.
    """
    result: concurrent.futures.Future[T] = concurrent.futures.Future()
    result.set_running_or_notify_cancel()

    def run_and_set_result() -> None:
        try:
            if inherits:
                realtime.raise_thread_priority()
            result.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the future passes the exception to the caller
            result.set_exception(error)
        finally:
            _running.discard(result)

    _running.add(result)
    inherits = urgent and realtime.let_new_threads_inherit()
    try:
        # Thread.start would block the event loop until the new thread has got a processor
        _thread.start_new_thread(run_and_set_result, ())
    finally:
        if inherits:
            realtime.raise_thread_priority()
    return result


async def run_in_thread(function: Callable[[], T]) -> T:
    """Run the function in a new thread and return its result. If the caller is cancelled, the function keeps running."""
    return await asyncio.wrap_future(start_thread(function))


async def await_shielded(future: "asyncio.Future[T]") -> T:
    """Return the future's result. If the caller is cancelled, the future goes on, and its exception is dropped.

    From Python 3.14 on, `asyncio.shield` would report that exception to the event loop, which logs it as a bug.
    """
    future.add_done_callback(silence_task_exception)
    await asyncio.wait({future})
    return future.result()


def silence_task_exception(task: "asyncio.Future[T]") -> None:
    """Retrieve a task's exception, so that asyncio does not log it. The caller, if any, has already received the error."""
    if not task.cancelled():
        task.exception()


class ThreadLimit:
    """Runs calls like `run_in_thread`, but at most `most` at a time. Further callers wait.

    A call counts until its thread ends, also if its caller has given up. So threads do not pile up on a system that hangs.
    """

    def __init__(self, most: int) -> None:
        self._free = asyncio.Semaphore(most)

    async def run_in_thread(self, function: Callable[[], T]) -> T:
        """Run the function in a new thread and return its result."""
        await self._free.acquire()
        try:
            running = asyncio.wrap_future(start_thread(function))
        except RuntimeError:  # no thread can be started
            self._free.release()
            raise
        running.add_done_callback(lambda _: self._free.release())
        return await await_shielded(running)


class ThreadQueue:
    """Runs calls like `start_thread`, in their order, on at most `most` threads. A thread ends when no call waits.

    Unlike with ThreadLimit, a waiting call begins without the event loop, which may be busy. Unlike with ThreadPoolExecutor, a
    call that hangs does not keep the process from exiting.
    """

    def __init__(self, most: int, urgent: bool = False) -> None:
        self._most = most
        self._urgent = urgent
        self._lock = threading.Lock()
        self._waiting: deque[Callable[[], None]] = deque()
        self._threads = 0

    def submit(self, function: Callable[[], T]) -> concurrent.futures.Future[T]:
        """Return the future of a call. Cancelling it drops the call, unless that has begun."""
        result: concurrent.futures.Future[T] = concurrent.futures.Future()
        with self._lock:
            if self._threads < self._most:
                start_thread(self._run_waiting_calls, self._urgent)
                self._threads += 1
            self._waiting.append(partial(_run_unless_cancelled, function, result))
        return result

    def _run_waiting_calls(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._threads -= 1
                    return
                run = self._waiting.popleft()
            run()


def _run_unless_cancelled(function: Callable[[], T], result: concurrent.futures.Future[T]) -> None:
    if not result.set_running_or_notify_cancel():
        return
    try:
        result.set_result(function())
    except BaseException as error:  # noqa: BLE001 - the future passes the exception to the caller
        result.set_exception(error)


def skip_thread_cleanup_at_exit(status: int) -> None:
    """Register an exit handler that calls `os._exit(status)` if other threads are still running.

    This skips the interpreter's cleanup of thread state. Python 3.11.2 crashes in that cleanup if a running thread has just
    started another thread.
    """

    def exit_if_threads_run() -> None:
        if _running or threading.active_count() > 1:
            try:
                sys.stdout.flush()
                sys.stderr.flush()
            finally:
                os._exit(status)

    atexit.register(exit_if_threads_run)  # `exit_if_threads_run` runs after Python has joined all non-daemon threads
