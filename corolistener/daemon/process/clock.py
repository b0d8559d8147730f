"""The daemon's only clock: CLOCK_BOOTTIME in ms, which also runs during system suspend (safety.md, "What is assumed")."""

import time
from pathlib import Path

from corolistener.ids import Instant


def now() -> Instant:
    """Return the milliseconds since this machine booted, including time spent in system suspend."""
    return Instant(time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000)


def boot_id() -> str:
    """Return the id of the current boot. Values of `now()` are comparable only within the same boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
