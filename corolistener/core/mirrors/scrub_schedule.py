"""The master's changes of the mirrors' upkeep: it begins and ends scrubs, and drops what no longer applies."""

from dataclasses import replace

from corolistener.core.membership import presence
from corolistener.core.mirrors import mirror_state, verification
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model import upkeep
from corolistener.core.model.later import Extra
from corolistener.core.model.mirrors import Mirror, MirrorStage
from corolistener.core.model.rows import NO_NODE, Rows
from corolistener.core.model.upkeep import ScrubStage, Upkeep
from corolistener.core.protocol.log_codes import NoteCode


def next_upkeep_changes(s: MirrorsScope) -> Rows:
    """Return the next changes. A scrub begins in a commit of its own, so only one runs."""
    ids = {row.id for row in s.mirrors.rows.values()}
    changes = [Extra(upkeep.KIND, key) for key in s.mirrors.upkeep if key not in ids]
    for row in s.mirrors.rows.values():
        found = mirror_state.upkeep_of(s, row)
        if (
            changed := _without_overtaken_offline(s, row, found)
            or _end_scrub_if_over(s, row, found)
            or _with_schedule_started(s, row, found)
        ):
            changes.append(upkeep.to_ledger_row(changed))
    if not changes and (changed := _with_next_scrub_running(s)):
        changes.append(upkeep.to_ledger_row(changed))
    return Rows(extras=tuple(changes))


def _without_overtaken_offline(s: MirrorsScope, row: Mirror, found: Upkeep) -> Upkeep | None:
    """Return the upkeep without an order to take a copy offline that no longer applies, or None. A failover or a move has
    overtaken `mirror offline`, or the copy's disk was replaced. The order must not take effect weeks later."""
    node = found.offline
    if not node:
        return None
    is_overtaken = node not in row.hosts or node == row.sole or node in mirror_state.hosts_allowed_primary(s, row)
    is_replaced = mirror_state.has_no_volume(s, row, node) and not found.offline_when_blank
    return replace(found, offline=NO_NODE) if is_overtaken or is_replaced else None


def scrub_host_day(s: MirrorsScope, row: Mirror) -> int:
    """Return the day by the clock of the host that scrubs this mirror; 0 without its report."""
    host = mirror_state.mirror_capable_hosts(s).get(verification.scrubbing_host(row))
    return 0 if host is None else host.day


def upkeep_after_scrub(s: MirrorsScope, row: Mirror, found: Upkeep, broken: str) -> Upkeep:
    """Return the upkeep after a scrub. A cancelled one is not `broken`, so the schedule does not repeat it tomorrow."""
    return replace(found, scrub=ScrubStage.IDLE, day=scrub_host_day(s, row) or found.day, broken=broken)


def _end_scrub_if_over(s: MirrorsScope, row: Mirror, found: Upkeep) -> Upkeep | None:
    if found.scrub is ScrubStage.IDLE:
        return None
    report = mirror_state.copy_report(s, row, verification.scrubbing_host(row))
    scrub = None if report is None else report.scrub
    if scrub is not None and scrub.number == found.scrubs and scrub.done:
        if not scrub.broken:
            s.out.log(NoteCode.MIRROR_VERIFIED, mirror=row.name, differing=scrub.differing)
            done = upkeep_after_scrub(s, row, found, "")
            return replace(done, verified=scrub.number, verified_day=done.day, differing=scrub.differing)
        broken = scrub.broken
    else:
        broken = _why_scrub_cannot_go_on(s, row)
    if not broken:
        return None
    s.out.log(NoteCode.MIRROR_NOT_VERIFIED, mirror=row.name, why=broken)
    return upkeep_after_scrub(s, row, found, broken)


def _why_scrub_cannot_go_on(s: MirrorsScope, row: Mirror) -> str:
    """Return why a scrub cannot go on, or ''. It must not wait, because the other mirrors wait for it."""
    if row.sole or not all(presence.is_present(s, node) for node in row.hosts):
        return "one copy was not current"
    return "the mirror was growing" if mirror_state.is_growing(s, row) else ""


def _with_schedule_started(s: MirrorsScope, row: Mirror, found: Upkeep) -> Upkeep | None:
    """Return the upkeep whose scrub period begins today, or None if it has a valid day. The first scrub comes a whole period
    later. A day in the future is that of a wrong clock."""
    day = scrub_host_day(s, row)
    if s.config.vms.verify_days and day and row.stage is MirrorStage.READY and not 0 < found.day <= day:
        return replace(found, day=day)
    return None


def _with_next_scrub_running(s: MirrorsScope) -> Upkeep | None:
    """Return the upkeep of the mirror whose scrub begins now, or None. An operator's order comes first, and then the mirror
    that has waited longest."""
    if any(each.scrub is ScrubStage.RUNNING for each in s.mirrors.upkeep.values()):
        return None
    due = [mirror_state.upkeep_of(s, row) for row in s.mirrors.rows.values() if _is_scrub_due(s, row)]
    first = min(due, key=lambda each: (each.scrub is not ScrubStage.WANTED, each.day), default=None)
    if first is None:
        return None
    number = first.scrubs if first.scrub is ScrubStage.WANTED else first.scrubs + 1
    return replace(first, scrub=ScrubStage.RUNNING, scrubs=number)


def _is_scrub_due(s: MirrorsScope, row: Mirror) -> bool:
    found = mirror_state.upkeep_of(s, row)
    if found.scrub is ScrubStage.WANTED:
        return True
    days = s.config.vms.verify_days
    if not (days and found.day) or scrub_host_day(s, row) < found.day + (1 if found.broken else days):
        return False
    return mirror_state.is_mirror_whole(s, row) and not mirror_state.fragile_hosts(s, row)
