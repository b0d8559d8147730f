"""Finds a slow disk from the kernel's counters of a volume. It makes no request of its own.

A test write would need a place on the disk, and a test that reads misses slow writes.
"""

import os
from collections import deque
from pathlib import Path
from typing import NamedTuple

LOOK_S = 10.0
LOOKS = 3
"""This many periods with writes must agree, before a disk counts as slow or as well again."""
IDLE_LOOKS = 30
"""A volume without writes for this many periods is no longer judged."""
SLOW_MS = 500
BUSY_REQUESTS = 50 * LOOK_S
BUSY_SECTORS = (20 << 11) * LOOK_S
"""A healthy disk also has long queues if it gets more work than this, which is 20 MiB a second."""
DEVICES = Path("/sys/dev/block")


class Counters(NamedTuple):
    """Sums since the activation of a volume. `requests` and `sectors` include the reads."""

    writes: int
    write_ms: int
    requests: int
    sectors: int


def read_counters(volume: str) -> Counters:
    """Read a volume's counters as in the kernel's Documentation/block/stat. Raises OSError."""
    number = os.stat(volume).st_rdev
    text = (DEVICES / f"{os.major(number)}:{os.minor(number)}" / "stat").read_text()
    reads, _, read_sectors, _, writes, _, write_sectors, write_ms = map(int, text.split()[:8])
    return Counters(writes, write_ms, reads + writes, read_sectors + write_sectors)


class Latency:
    """`slow_ms`: the mean time of a write while the disk is slow; else 0."""

    def __init__(self) -> None:
        self.slow_ms = 0
        self._last: Counters | None = None
        self._periods: deque[int] = deque(maxlen=LOOKS)
        self._idle = 0

    def record_counters(self, now: Counters) -> None:
        """Record the counters, every LOOK_S."""
        period = Counters(*(new - old for new, old in zip(now, self._last or now, strict=True)))
        self._last = now
        if period.writes <= 0:
            self._count_idle_period()
            return
        self._idle = 0
        self._periods.append(_mean_write_ms_if_slow(period))
        if len(self._periods) == LOOKS and all(self._periods):
            self.slow_ms = round(sum(self._periods) // LOOKS, -2)
        elif not any(self._periods):
            self.slow_ms = 0

    def _count_idle_period(self) -> None:
        self._idle += 1
        if self._idle >= IDLE_LOOKS:
            self._periods.clear()
            self.slow_ms = 0


def _mean_write_ms_if_slow(period: Counters) -> int:
    mean_ms = period.write_ms // period.writes
    is_busy = period.requests >= BUSY_REQUESTS or period.sectors >= BUSY_SECTORS
    return 0 if is_busy or mean_ms < SLOW_MS else mean_ms
