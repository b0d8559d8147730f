"""Keeps a copy apart for growing pauses if its resyncs keep breaking. Each attempt stalls the guest until DRBD gives up."""

from corolistener.core.mirrors import knowledge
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


def note(s: MirrorsScope, f: Facts, tending: Tending, now: Instant) -> None:
    """Count the breaks, and begin or end a pause."""
    retries = knowledge.upkeep_of(s, f.row).retries
    if not f.holds or f.copy.peer_good or retries != tending.breaks.retries:
        tending.breaks = Breaks(retries)
    breaks = tending.breaks
    if breaks.until is not None and now >= breaks.until:
        breaks.until = None
    if f.copy.good and f.copy.connected and f.copy.peer_disk in ATTACHED and not f.copy.peer_good:
        _note_feeding(breaks, f.copy.left_s is not None, now)
        return
    if breaks.fed_since is not None and f.copy.link is Link.WAITING and not f.other_owns:
        breaks.count += 1
        if pause := pause_ms(breaks.count):
            breaks.until = Instant(now + pause)
            s.out.note(NoteCode.MIRROR_PAUSED, mirror=f.row.name, pause_s=pause // 1000)
    breaks.fed_since = None


def _note_feeding(breaks: Breaks, has_progressed: bool, now: Instant) -> None:
    if breaks.fed_since is None:
        breaks.fed_since = now
    elif has_progressed and now >= breaks.fed_since + STEADY_MS:
        breaks.count = 0


def pause_ms(count: int) -> int:
    """Return the pause after this many breaks in a row."""
    if count < BREAKS_LEAST:
        return 0
    return FIRST_PAUSE_MS << min(count - BREAKS_LEAST, DOUBLINGS_MOST)
