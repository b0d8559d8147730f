"""The progress of a resync, or of the zeroing of a volume."""

from collections import deque

EVERY_S = 2.0
SAMPLES = 15


class Progress:
    """`percent` and `left_s` change at most every EVERY_S, because each change is sent to all members."""

    def __init__(self) -> None:
        self.percent = 0
        self.left_s: int | None = None
        self._total = 1
        self._samples: deque[tuple[float, int]] = deque(maxlen=SAMPLES)

    def record_bytes_left(self, left: int, now_s: float) -> None:
        """Record how many bytes are left."""
        if self._samples and now_s < self._samples[-1][0] + EVERY_S:
            return
        self._samples.append((now_s, left))
        self._total = max(self._total, left)
        self.percent = 100 * (self._total - left) // self._total
        then_s, before = self._samples[0]
        self.left_s = round(left * (now_s - then_s) / (before - left)) if left < before else None
