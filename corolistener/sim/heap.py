"""Virtual time: scheduled callbacks run when they are due, in a deterministic order."""

import gc
import heapq
from collections.abc import Callable
from random import Random

Call = Callable[[], None]


class Heap:
    """A priority queue of scheduled callbacks. `now` is the global simulated time in ms; nodes see only their own clocks."""

    def __init__(self) -> None:
        self.now = 0
        self._calls: list[tuple[int, int, Call]] = []
        self._count = 0

    def at(self, when: int, call: Call) -> None:
        """Schedule a call. Calls with equal times run in the order in which they were scheduled."""
        self._count += 1
        heapq.heappush(self._calls, (max(when, self.now), self._count, call))

    def after(self, delay: int, call: Call) -> None:
        self.at(self.now + delay, call)

    def abort_run(self, error: Exception) -> None:
        """Make `run_until` raise this error before the simulated time advances."""

        def raise_error() -> None:
            raise error

        self.after(0, raise_error)

    def run_until(self, until: int) -> None:
        """Advance the simulated time, and run all callbacks that are due up to and including `until`."""
        while self._calls and self._calls[0][0] <= until:
            self.now, _, call = heapq.heappop(self._calls)
            call()
        self.now = until


def collect_garbage_less_often() -> None:
    """Run the garbage collector less often. Use this in a process that simulates one large cluster.

    Garbage collection would take a sixth of the run time and free very little, because nearly all objects live until the
    process exits.
    """
    gc.set_threshold(700, 10, 100_000)


class Chance:
    """The random generator of a run. Without a seed, every delay has its typical value and no random event happens."""

    def __init__(self, seed: int | None = None) -> None:
        self.dice = Random(seed) if seed is not None else None

    def draw_between(self, usual: int, least: int, most: int) -> int:
        if self.dice is None:
            return usual
        return least + int(self.dice.random() * (most - least + 1))  # hot path (every delivery); randint is 3 times slower

    def happens(self, share: float) -> bool:
        return self.dice is not None and self.dice.random() < share
