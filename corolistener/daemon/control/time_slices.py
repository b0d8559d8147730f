"""Limits the event loop time that is spent on clients.

Work for clients runs in short time slices ("turns"), so that heartbeats can be handled between the slices.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Generator
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")
Work = Callable[[], None]

SAVED_S = 0.004
"""Maximum unused time, in seconds, that a queue can save for later work. This credit lets an occasional request run without
delay."""
LOOP_S = 0.00003
"""The event loop's overhead for one time slice, in processor seconds. A constant, because the slice cannot measure this
overhead."""


class Turns:
    """A queue of work that uses at most `share` (0 to 1) of the loop's time. One item runs in each iteration of the loop."""

    def __init__(self, share: float) -> None:
        self._share = share
        self._waiting: dict[Work, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._rests_until = 0.0

    def schedule(self, work: Work) -> None:
        """Put `work` at the end of the queue, unless it is in the queue already."""
        self._waiting[work] = None
        self._arm_timer()

    def charge_cpu_time(self, took_s: float) -> None:
        """Account for `took_s` seconds of CPU time. The next work item is delayed, so that the queue stays within its share."""
        began = asyncio.get_running_loop().time() - took_s
        self._rests_until = max(self._rests_until, began - SAVED_S) + (took_s + LOOP_S) / self._share

    def pause(self, seconds: float) -> None:
        """Do not run any queued work for the given number of seconds."""
        self._rests_until = max(self._rests_until, asyncio.get_running_loop().time() + seconds)

    def charge_cpu_time_of(self, awaitable: Awaitable[T]) -> Awaitable[T]:
        """Wrap `awaitable` so that its CPU time counts toward this queue's share. Time spent waiting does not count."""
        return _Charged(awaitable, self)

    def _arm_timer(self) -> None:
        if self._timer is None and self._waiting:
            self._timer = asyncio.get_running_loop().call_at(self._rests_until, self._run_next_slice)

    def _run_next_slice(self) -> None:
        try:
            # The pause may have been extended since the timer was set.
            if asyncio.get_running_loop().time() >= self._rests_until:
                work = next(iter(self._waiting))
                began = time.thread_time()
                del self._waiting[work]
                work()
                self.charge_cpu_time(time.thread_time() - began)
        finally:
            self._timer = None
            self._arm_timer()

    def close(self) -> None:
        """Discard all queued work."""
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()


class _Charged(Awaitable[T]):
    """Runs another awaitable step by step, and charges the processor time of each step."""

    def __init__(self, inner: Awaitable[T], turns: Turns) -> None:
        self._inner = inner
        self._turns = turns

    def __await__(self) -> Generator[Any, Any, T]:
        steps = self._inner.__await__()
        step = partial(next, steps)
        while True:
            began = time.thread_time()
            try:
                waits_for = step()
            except StopIteration as end:
                value: T = end.value
                return value
            finally:
                self._turns.charge_cpu_time(time.thread_time() - began)
            try:
                yield waits_for
                step = partial(next, steps)
            except BaseException as error:  # noqa: BLE001 - the inner awaitable must handle a cancellation
                step = partial(steps.throw, error)
