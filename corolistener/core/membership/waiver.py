"""How a node's row says that no other node may rely on its watchdog.

Safety rule 43, no needless reset: A watchdog on which no other node relies does not reset its host for VMs. The node first
waives the watchdog in its committed row, because other nodes may have other settings.

The row then has no watchdog, so that no release accepts its timeout. The step and the device's timeout are in `Known.weak`,
because every release stores that field.

The node moves one step at a time, in either direction, and only when its present row is committed and on its own disk. So a new
daemon that finds GRANTED there knows that no committed row has a watchdog. A waived watchdog still resets a node that has
neither a daemon nor a hold, whose service runs without a lease, or that cannot obey a poison request. xapi mode has no waiver.
"""

from dataclasses import replace
from enum import Enum

from corolistener.core.model.rows import Known


class Waiver(Enum):
    """How far a node has withdrawn its watchdog as a proof."""

    NONE = ""
    PENDING = "waiving"
    """The node announces no watchdog, but still starves the device. Every change passes through this step."""
    GRANTED = "waived"
    """The ledger has committed that announcement, so the node does not starve the device for its VMs."""


def with_waiver(known: Known, waiver: Waiver) -> Known:
    """Return a node's row with this step."""
    if waiver is Waiver.NONE:
        return known
    return replace(known, watchdog_ms=0, weak=f"{waiver.value} {known.watchdog_ms}")


def waiver_step_of(known: Known) -> Waiver:
    """Return the step in a node's row."""
    word = known.weak.partition(" ")[0]
    return next((each for each in Waiver if each.value == word), Waiver.NONE)


def watchdog_timeout_ms(known: Known) -> int:
    """Return the timeout of a node's watchdog, even if it is no proof."""
    text = known.weak.partition(" ")[2]
    return int(text) if waiver_step_of(known) is not Waiver.NONE and text.isdecimal() else known.watchdog_ms
