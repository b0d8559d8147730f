"""How a node's row says that its grace and its watchdog's timeout overlap.

Both begin when the lease ends. The other nodes still add them if the row lacks the entry, because the grace must then cover a
late feed. That is so with ipmi_watchdog.

A node that gives its own suspended VMs up waits for the sum, because a shorter wait would shorten the outages that VMs survive.
An upgrade or a downgrade keeps the armed device, so the former daemon's row stays true until the next one is committed.
"""

from dataclasses import replace

from corolistener.core.model.config import Timing
from corolistener.core.model.rows import Known

FIELD = ("overlap", "true")
"""The entry in `Known.later`. It promises that a feed reaches the device within `margin_ms`."""


def is_allowed(timing: Timing, feeds_slowly: bool) -> bool:
    """Return whether a node may announce the overlap.

    A node that is only cut off keeps its image locks for the sum. The others count a lease more, which must cover the grace.
    Otherwise their starts would fail on these locks.
    """
    return not feeds_slowly and timing.grace_ms <= timing.lease_ms


def stopped_after_lease_ms(known: Known) -> int:
    """Return how long after the end of its lease a node has suspended its VMs or was reset, without the margin."""
    if FIELD in known.later:
        return max(known.grace_ms, known.watchdog_ms)
    return known.grace_ms + known.watchdog_ms


def without_overlap(known: Known) -> Known:
    """Return the row for which the grace and the watchdog's timeout are added."""
    return replace(known, later=tuple(each for each in known.later if each != FIELD))
