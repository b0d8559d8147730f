"""The timer of the core's next deadline. Its lateness is the delay of the event loop, so measuring that needs no timer."""

import asyncio
from bisect import bisect_left
from collections.abc import Callable

from corolistener.answers.statistics import LoopDelay

BOUNDS_MS = (1, 2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000)


class Alarm:
    """Calls `ring` once after the delay that was set last."""

    def __init__(self, ring: Callable[[], None]) -> None:
        self._ring = ring
        self._timer: asyncio.TimerHandle | None = None
        self._counts = [0] * (len(BOUNDS_MS) + 1)
        self._sum_ms = 0.0

    def set(self, delay_ms: int | None) -> None:
        """Replace the timer. None only cancels it.

        An overdue timer counts as late. After a stall, the loop reads its sockets first, and their events replace the timer.
        """
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            self._timer.cancel()
            if loop.time() >= self._timer.when():
                late_ms = (loop.time() - self._timer.when()) * 1000
                self._counts[bisect_left(BOUNDS_MS, late_ms)] += 1
                self._sum_ms += late_ms
        self._timer = None if delay_ms is None else loop.call_later(max(0, delay_ms) / 1000, self._on_timer)

    def _on_timer(self) -> None:
        self.set(None)
        self._ring()

    def delay_histogram(self) -> LoopDelay:
        """Return how late the timers have been since this process started."""
        return {"bounds_ms": list(BOUNDS_MS), "counts": list(self._counts), "sum_ms": round(self._sum_ms, 3)}
