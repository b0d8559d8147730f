"""The two ways in which a host checks its copy: it reads the source of a rebuild, and compares both copies in a scrub.

DRBD would detach the source of a rebuild at a bad sector, so the source is read below DRBD first. A resync after an outage is
not checked first, because it reads only recently written blocks.
"""

from collections.abc import Iterator
from dataclasses import replace

from corolistener.core.mirrors import mirror_state
from corolistener.core.mirrors.rules import Facts
from corolistener.core.mirrors.scope import MirrorsScope, Scrubbing, Tending
from corolistener.core.model.mirrors import WHOLE, CopyState, Mirror, MirrorStage
from corolistener.core.model.upkeep import SLICE, ScrubStage
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep, ScrubReport, SourceCheck
from corolistener.ids import Instant, NodeId

STEPS = (MirrorStep.READ, MirrorStep.VERIFY)


def update_check_state(s: MirrorsScope, f: Facts, tending: Tending, now: Instant) -> None:
    """Forget a check that is no longer asked for, and begin a scrub. A step in flight ends first."""
    upkeep = mirror_state.upkeep_of(s, f.row)
    if tending.source is not None and not tending.is_doing(MirrorStep.READ):
        tending.source = _source_check_if_valid(tending.source, _new_source_check(s, f.row), f)
    if tending.is_doing(MirrorStep.VERIFY):
        return
    if upkeep.scrub is not ScrubStage.RUNNING or f.me != scrubbing_host(f.row):
        tending.scrub = None
    elif tending.scrub is None or tending.scrub.report.number != upkeep.scrubs:
        tending.scrub = Scrubbing(ScrubReport(upkeep.scrubs), now)


def _new_source_check(s: MirrorsScope, row: Mirror) -> SourceCheck:
    return SourceCheck(row.side_of(row.peer_of(s.me)).serial, mirror_state.upkeep_of(s, row).retries)


def _source_check_if_valid(check: SourceCheck, new: SourceCheck, f: Facts) -> SourceCheck | None:
    """Return the check of the source, or None if it must be done again. A repair has unreadable sectors read again. It does not
    repeat hours of reading that have found none."""
    is_retried = check.retries != new.retries and bool(check.unreadable)
    return None if f.other_made or check.serial != new.serial or is_retried else check


def scrubbing_host(row: Mirror) -> NodeId:
    """Return the host that runs the mirror's scrubs."""
    return row.hosts[0]


def due_steps(s: MirrorsScope, f: Facts, tending: Tending) -> Iterator[MirrorStep]:
    """Yield the checks that are due."""
    if not s.group.has_view or not f.made:
        return
    if _will_feed_blank_copy(s, f) and (tending.source is None or not tending.source.done):
        yield MirrorStep.READ
    if tending.scrub is not None and not tending.scrub.report.done:
        yield MirrorStep.VERIFY


def _will_feed_blank_copy(s: MirrorsScope, f: Facts) -> bool:
    """A host without a working volume group may stay so for weeks, and the result would be old by then."""
    other = mirror_state.mirror_capable_hosts(s).get(f.row.peer_of(f.me))
    if other is None or other.why or f.other is None or f.other_made:
        return False
    return f.row.sole == f.me and not f.row.kept and f.row.stage is not MirrorStage.CREATING and f.copy.disk in WHOLE


def begin_check_action(s: MirrorsScope, action: ChangeMirror, tending: Tending) -> ChangeMirror:
    """Complete the action for READ or VERIFY."""
    if action.step is MirrorStep.READ:
        tending.source = _new_source_check(s, action.mirror)
        return action
    assert tending.scrub is not None
    return replace(action, offset=tending.scrub.offset)


def on_read_succeeded(s: MirrorsScope, row: Mirror, copy: CopyState, tending: Tending) -> None:
    """Record that READ has succeeded."""
    assert tending.source is not None
    tending.source = replace(tending.source, done=True, unreadable=copy.unreadable)
    if copy.unreadable:
        s.out.log(NoteCode.MIRROR_UNREADABLE, mirror=row.name, sectors=sum(count for _, count in copy.unreadable))


def on_verify_finished(copy: CopyState, tending: Tending, why: str, now: Instant) -> None:
    """Record the outcome of VERIFY."""
    scrub = tending.scrub
    assert scrub is not None
    if why:
        scrub.report = replace(scrub.report, done=True, broken=why)
        return
    scrub.offset += SLICE
    left = max(0, copy.device_size - scrub.offset)
    scrub.report = replace(
        scrub.report,
        percent=100 * scrub.offset // (scrub.offset + left),
        left_s=left * (now - scrub.began) // scrub.offset // 1000,
        done=not left,
        differing=copy.differing,
    )
