"""Exponential back-off."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """A retry delay that starts at `first_ms` and doubles with each further failure, up to `most_ms`."""

    first_ms: int
    most_ms: int

    def delay_ms(self, failures: int) -> int:
        """Return the delay (ms) after `failures` consecutive failures (at least 1)."""
        return int(min(self.most_ms, self.first_ms * 2 ** min(failures - 1, 16)))
