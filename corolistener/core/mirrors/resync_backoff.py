"""Keeps a copy apart for growing pauses if its resyncs keep breaking. Each attempt stalls the guest until DRBD gives up."""

from corolistener.core.mirrors import mirror_state
from corolistener.core.mirrors.rules import Facts
from corolistener.core.mirrors.scope import Breaks, MirrorsScope, Tending
from corolistener.core.model.mirrors import ATTACHED, Link
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant

BREAKS_LEAST = 2
"""A single break is an ordinary outage."""
FIRST_PAUSE_MS = 30_000
DOUBLINGS_MOST = 6
STEADY_MS = 60_000
"""A resync that has lasted this long, and has made progress, has a working link."""


def track_breaks_and_pause(s: MirrorsScope, f: Facts, tending: Tending, now: Instant) -> None:
    """Count the breaks, and begin or end a pause."""
    retries = mirror_state.upkeep_of(s, f.row).retries
    if retries != tending.breaks.retries or f.row.excludes_copy_on(f.me):
        tending.breaks = Breaks(retries)
    breaks = tending.breaks
    if breaks.until is not None and now >= breaks.until:
        breaks.until = None
    if breaks.until is None and (f.copy.peer_good or not f.holds):
        breaks.count = 0
    if f.copy.good and f.copy.connected and f.copy.peer_disk in ATTACHED:
        _track_connection(breaks, f, now)
        return
    if (
        f.copy.link is Link.WAITING
        and not f.other_owns
        and _count_disconnect(s, breaks, now)
        and (pause := pause_after_breaks_ms(breaks.count))
    ):
        breaks.until = Instant(now + pause)
        s.out.log(NoteCode.MIRROR_PAUSED, mirror=f.row.name, pause_s=pause // 1000)
    breaks.fed_since = None
    breaks.was_whole = False


def _count_disconnect(s: MirrorsScope, breaks: Breaks, now: Instant) -> bool:
    """Count the loss of the connection, and return whether it was a break.

    If DRBD connects again before the permit comes, it repeats the write without a resync, and stalls again. An outage of the
    ring also parts the copies without a resync, but brings a new view.
    """
    if breaks.fed_since is not None:
        breaks.count += 1
        return True
    if not breaks.was_whole:
        return False
    before = breaks.parted_at
    breaks.parted_at = now
    if before is None or now >= before + STEADY_MS or s.mirrors.formed_at >= before:
        return False
    breaks.count = BREAKS_LEAST
    return True


def _track_connection(breaks: Breaks, f: Facts, now: Instant) -> None:
    breaks.was_whole = f.copy.peer_good
    if f.copy.peer_good:
        breaks.fed_since = None
    elif breaks.fed_since is None:
        breaks.fed_since = now
        breaks.parted_at = None
    elif f.copy.left_s is not None and now >= breaks.fed_since + STEADY_MS:
        breaks.count = 0


def pause_after_breaks_ms(count: int) -> int:
    """Return the pause after this many breaks in a row."""
    if count < BREAKS_LEAST:
        return 0
    return FIRST_PAUSE_MS << min(count - BREAKS_LEAST, DOUBLINGS_MOST)
