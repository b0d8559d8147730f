"""Brings this host's copies to where the rows want them, one step at a time, and reports them."""

from collections.abc import Iterator, Set
from dataclasses import dataclass, replace

from corolistener.core.ledger import replication
from corolistener.core.membership import admission, presence
from corolistener.core.mirrors import mirror_state, resync_backoff, rules, verification
from corolistener.core.mirrors.rules import Facts, MirrorClaim
from corolistener.core.mirrors.scope import MirrorsScope, StepAttempt, Tending
from corolistener.core.model.health import WHY_MOST
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.mirrors import ATTACHED, CopyState, Disk, Link, Mirror, MirrorStage
from corolistener.core.model.rows import NO_NODE
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.mirrors import ChangeMirror, CopyReport, MirrorReport, MirrorsSeen, MirrorStep, Stand
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket

RETRY_MS = 1000
RETRY_MOST_MS = 15_000
LAST_STEPS = {MirrorStage.CLOSING: MirrorStep.CLOSE, MirrorStage.REMOVING: MirrorStep.DELETE}


@dataclass(frozen=True, slots=True)
class Uses:
    """The names of the mirrors that instances on this host have, and of those whose instance has all its memory."""

    open: Set[str]
    arrived: Set[str]
    host_stops: bool


def on_mirrors_seen(s: MirrorsScope, event: MirrorsSeen) -> None:
    """Record a listing."""
    s.mirrors.host = event.host
    before = _frozen_mirror_names(s)
    s.mirrors.copies = {each.id: each for each in event.copies}
    after = _frozen_mirror_names(s)
    for name in sorted(after - before):
        s.out.log(NoteCode.MIRROR_FROZEN, mirror=name)
    for name in sorted(before - after):
        s.out.log(NoteCode.MIRROR_THAWED, mirror=name)


def _frozen_mirror_names(s: MirrorsScope) -> set[str]:
    return {row.name for row in local_mirrors(s) if local_copy_state(s, row).frozen and local_copy_state(s, row).primary}


def local_mirrors(s: MirrorsScope) -> list[Mirror]:
    """Return the mirrors of which this node is a host."""
    return [row for row in s.mirrors.rows.values() if s.me in row.hosts]


def local_copy_state(s: MirrorsScope, row: Mirror) -> CopyState:
    return s.mirrors.copies.get(row.id) or CopyState(row.id)


def gather_facts(s: MirrorsScope, row: Mirror, claim: MirrorClaim) -> Facts:
    """Gather the facts for the rules."""
    other = row.peer_of(s.me)
    tending = s.mirrors.tending.get(row.id, Tending())
    return Facts(
        me=s.me,
        row=row,
        copy=local_copy_state(s, row),
        claim=claim,
        spent=row.sole == s.me and tending.spent == row.number,
        other=mirror_state.copy_report(s, row, other),
        other_here=presence.is_present(s, other),
        other_owns=other in mirror_state.hosts_allowed_primary(s, row),
        other_apart=mirror_state.upkeep_of(s, row).offline == other or tending.breaks.until is not None,
    )


def start_due_steps(s: MirrorsScope, uses: Uses, now: Instant) -> None:
    """Begin the steps that are due. The report goes first, so that the members learn of a promotion before its effects."""
    known = s.mirrors
    rows = local_mirrors(s) if known.host is not None else []
    busy = {key: each for key, each in known.tending.items() if each.asked}
    known.tending = busy | {row.id: known.tending.get(row.id) or Tending() for row in rows}
    actions: list[ChangeMirror] = []
    copies = []
    for row in rows:
        tending = known.tending[row.id]
        claim = _claim_to_be_primary(s, row, uses)
        _update_tending_state(s, gather_facts(s, row, claim), tending, now)
        f = gather_facts(s, row, claim)
        actions += _begin_steps_in_idle_lanes(s, row, tending, list(_due_steps(s, f, tending, uses, now)), now)
        copies.append(_build_copy_report(s, f, tending, uses))
    _send_report_if_changed(s, MirrorReport(known.host, tuple(copies)))
    for action in actions:
        s.out.emit(action)


def _claim_to_be_primary(s: MirrorsScope, row: Mirror, uses: Uses) -> MirrorClaim:
    if s.me not in mirror_state.hosts_allowed_primary(s, row) or row.stage not in (MirrorStage.FILLING, MirrorStage.READY):
        return MirrorClaim.NONE
    user = mirror_state.vm_using_mirror(s, row)
    if user is not None and user.to == s.me and row.name not in uses.arrived:
        return MirrorClaim.ARRIVES if user.live and local_copy_state(s, row).connected else MirrorClaim.NONE
    if row.name in uses.open and local_copy_state(s, row).primary:
        return MirrorClaim.RUNS
    departs = user is not None and bool(user.to)
    return MirrorClaim.NONE if departs or s.mode is Mode.LEAVING else MirrorClaim.OWNS


def _update_tending_state(s: MirrorsScope, f: Facts, tending: Tending, now: Instant) -> None:
    """Update what this process remembers. The peer must be seen UpToDate after the permit has gone."""
    side = f.row.side_of(s.me)
    if f.made and f.copy.disk in ATTACHED:
        tending.attached = (side.serial, side.repairs)
    if tending.done is not LAST_STEPS.get(f.row.stage):
        tending.done = None
    if f.holds and tending.forbidden and rules.may_give_up_sole_copy(f) and mirror_state.is_row_committed(s, f.row):
        tending.spent = f.row.number
    resync_backoff.track_breaks_and_pause(s, f, tending, now)
    verification.update_check_state(s, f, tending, now)


# -- steps


def _due_steps(s: MirrorsScope, f: Facts, tending: Tending, uses: Uses, now: Instant) -> Iterator[MirrorStep]:
    """Yield the steps that would be right now, the most urgent first."""
    unused = f.copy.primary and f.row.name not in uses.open
    sure = mirror_state.is_row_committed(s, f.row)
    if sure:
        yield from _permit_steps(f, tending)
    if s.mode is Mode.LEAVING:
        yield from leaving_steps(s, f.row, uses)
    elif sure and f.row.stage in LAST_STEPS:
        if tending.done is None:
            yield LAST_STEPS[f.row.stage]
    elif sure:
        if unused and (f.claim is MirrorClaim.NONE or _is_cut_off(f)):
            yield MirrorStep.DEMOTE
        yield from _volume_steps(f, tending)
        yield from _role_and_link_steps(s, f, now)
        yield from _first_data_steps(f)
        yield from _growth_steps(f)
        yield from verification.due_steps(s, f, tending)
    elif _awaits_attach(s, f):
        yield MirrorStep.ATTACH


def _is_cut_off(f: Facts) -> bool:
    """Return whether this host neither has nor reaches data that counts."""
    needs_peer = f.row.excludes_copy_on(f.me) or f.copy.disk is Disk.DISKLESS
    return needs_peer and not (f.made and f.copy.connected)


def _awaits_attach(s: MirrorsScope, f: Facts) -> bool:
    """Return whether the master must learn the state of this disk, in order to apply a recovery to the row."""
    return f.made and f.copy.disk is Disk.DOWN and f.row.recovery != s.replica.version.recovery


def leaving_steps(s: MirrorsScope, row: Mirror, uses: Uses) -> Iterator[MirrorStep]:
    """Yield what a leaving daemon still does. On a host that stays on, the copy goes on receiving writes."""
    copy = local_copy_state(s, row)
    if row.name in uses.open:
        return
    if copy.primary:
        yield MirrorStep.DEMOTE
    elif uses.host_stops and copy.disk is not Disk.DOWN:
        yield MirrorStep.DOWN


def _permit_steps(f: Facts, tending: Tending) -> Iterator[MirrorStep]:
    """Yield the step that gives or withdraws the permit to write alone. A permit that is written during a removal could outlast
    the deletion."""
    if rules.stand_to_report(f) is Stand.HOLDS and f.row.stage is not MirrorStage.REMOVING:
        if not f.copy.permit and not rules.must_stay_frozen(f.copy):
            yield MirrorStep.PERMIT
    elif f.copy.permit or (f.holds and not tending.forbidden):
        yield MirrorStep.FORBID


def _volume_steps(f: Facts, tending: Tending) -> Iterator[MirrorStep]:
    """Yield the steps that make or attach this host's volume. An attach on a connection is a meeting."""
    side = f.row.side_of(f.me)
    if not f.made:
        yield from _blanking_steps(f)
    elif f.copy.disk is Disk.DOWN:
        yield MirrorStep.ATTACH
    elif f.copy.disk is Disk.DISKLESS and tending.attached != (side.serial, side.repairs):
        if f.copy.primary and f.row.excludes_copy_on(f.me) and not f.copy.peer_good:
            return  # its guest needs the other copy first
        if f.copy.link is Link.ALONE or rules.may_connect(f):
            yield MirrorStep.ATTACH
        elif not f.copy.primary:
            yield MirrorStep.DISCONNECT


def _blanking_steps(f: Facts) -> Iterator[MirrorStep]:
    """Yield the steps that replace this host's copy by a blank one. The old copy keeps its data while the source is read, which
    can take hours. It must not meet the source meanwhile.

    Without a source, the old copy is attached, so that the master sees whether an operator can go on with it.
    """
    if rules.has_lost_source(f) and f.copy.disk not in ATTACHED and not f.copy.primary:
        yield MirrorStep.ATTACH if f.copy.link is Link.ALONE else MirrorStep.DISCONNECT
    if not rules.may_blank_copy(f):
        return
    if rules.has_readable_source(f):
        yield MirrorStep.MAKE
    elif not f.copy.primary and f.copy.disk is not Disk.DOWN:
        yield MirrorStep.DOWN


def _role_and_link_steps(s: MirrorsScope, f: Facts, now: Instant) -> Iterator[MirrorStep]:
    step = rules.next_promotion_step(f)
    if step is not None and _may_promote(s, f.row, now):
        yield step
    elif f.copy.link is Link.ALONE and f.copy.disk is not Disk.DOWN and rules.may_connect(f):
        yield MirrorStep.CONNECT
    elif _must_change_route(f) or rules.must_drop_link(f):
        yield MirrorStep.DISCONNECT
    if f.copy.primary and not f.copy.published and f.claim is not MirrorClaim.NONE and f.row.stage is MirrorStage.READY:
        yield MirrorStep.PROMOTE


def _first_data_steps(f: Facts) -> Iterator[MirrorStep]:
    blank = f.copy.connected and f.copy.disk is Disk.INCONSISTENT and f.copy.peer_disk is Disk.INCONSISTENT
    if blank and f.row.stage is MirrorStage.CREATING and f.me == f.row.hosts[0]:
        yield MirrorStep.INITIALISE
    elif rules.must_initialise_alone(f) and f.permitted:
        yield MirrorStep.FORCE if f.copy.link is Link.ALONE else MirrorStep.DISCONNECT


def _must_change_route(f: Facts) -> bool:
    """Return whether the link must be dropped for a new address. A working one first ends its resync or migration."""
    if f.copy.route in ("", f.row.route):
        return False
    migrates = f.copy.primary and f.copy.peer_primary
    return not f.copy.connected or (f.copy.good and f.copy.peer_good and not migrates and rules.may_connect(f))


def _may_promote(s: MirrorsScope, row: Mirror, now: Instant) -> bool:
    upto = replication.committed_index(s)
    user = mirror_state.vm_using_mirror(s, row)
    placed = user is None or replication.is_committed(s, user.vm.name, upto)
    return placed and admission.may_run_vms(s, now) and admission.is_admitted(s, upto)


def _growth_steps(f: Facts) -> Iterator[MirrorStep]:
    if not f.made:
        return
    if f.copy.volume_size < f.row.size:
        yield MirrorStep.EXTEND
    elif rules.must_grow_alone(f):
        if not f.copy.frozen:
            yield MirrorStep.RESIZE if f.copy.link is Link.ALONE else MirrorStep.DISCONNECT
    elif f.copy.device_size < f.row.size and f.other is not None and f.other.state.volume_size >= f.row.size:
        whole = f.copy.good and f.copy.peer_good and not f.row.sole
        if whole and f.copy.primary and not (f.copy.peer_primary or f.copy.verifying):
            yield MirrorStep.RESIZE


def _begin_steps_in_idle_lanes(
    s: MirrorsScope, row: Mirror, tending: Tending, steps: list[MirrorStep], now: Instant
) -> Iterator[ChangeMirror]:
    """Yield an action for the first step of each idle lane that does not wait for its retry."""
    if mirror_state.is_row_committed(s, row):
        tending.attempts = {step: each for step, each in tending.attempts.items() if step in steps or now < each.again_at}
    for step in steps:
        attempt = tending.attempts.get(step)
        if step.lane in tending.asked or (attempt is not None and now < attempt.again_at):
            continue
        if step is MirrorStep.PERMIT:
            tending.forbidden = False
        tending.asked[step.lane] = _build_step_action(s, row, tending, step)
        yield tending.asked[step.lane]


def _build_step_action(s: MirrorsScope, row: Mirror, tending: Tending, step: MirrorStep) -> ChangeMirror:
    ticket = s.out.new_ticket(Owner.MIRRORS)
    if step in verification.STEPS:
        return verification.begin_check_action(s, ChangeMirror(ticket, step, row), tending)
    if step is MirrorStep.PROMOTE:
        return ChangeMirror(ticket, step, row, qcow2=bool(mirror_state.upkeep_of(s, row).snapshots))
    if step is not MirrorStep.ATTACH:
        return ChangeMirror(ticket, step, row)
    if tending.spent == row.number:
        row = replace(row, sole=NO_NODE)  # the other copy may be named next, and only one may attach as the source
    side = row.side_of(s.me)
    if 0 < (serial := local_copy_state(s, row).serial) < side.serial:
        return ChangeMirror(ticket, step, replace(row, sides=row.sides_with(s.me, replace(side, serial=serial))))
    return ChangeMirror(ticket, step, row, repairs=tending.attached not in (None, (side.serial, side.repairs)))


def on_step_finished(s: MirrorsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record an outcome. A success is not repeated at once either, because DRBD may undo it."""
    (action,) = (each for tending in s.mirrors.tending.values() for each in tending.asked.values() if each.ticket == ticket)
    row = action.mirror
    step = action.step
    tending = s.mirrors.tending[row.id]
    del tending.asked[step.lane]
    why = "" if outcome.result is Result.DONE else (outcome.why or outcome.result.value)[:WHY_MOST]
    if step is MirrorStep.VERIFY:
        verification.on_verify_finished(local_copy_state(s, row), tending, why, now)
        return True
    count = tending.attempts[step].count + 1 if step in tending.attempts else 1
    tending.attempts[step] = StepAttempt(count, Instant(now + min(count * RETRY_MS, RETRY_MOST_MS)), why)
    if step is MirrorStep.ATTACH:
        tending.attached = (row.side_of(s.me).serial, row.side_of(s.me).repairs)
    if why:
        s.log_if_changed(f"mirror-{row.name}", NoteCode.MIRROR_FAILED, mirror=row.name, step=step.value, why=why)
        return True
    s.log_if_changed(f"mirror-{row.name}", NoteCode.MIRROR_STEP, mirror=row.name, step=step.value)
    if step is MirrorStep.FORBID:
        tending.forbidden = True
    elif step is MirrorStep.READ:
        verification.on_read_succeeded(s, row, local_copy_state(s, row), tending)
    elif step in LAST_STEPS.values():
        tending.done = step
    return True


def next_deadlines(s: MirrorsScope) -> list[Instant | None]:
    """Return when steps may be repeated, and pauses end."""
    retries = [each.again_at for tending in s.mirrors.tending.values() for each in tending.attempts.values()]
    return [*retries, *(tending.breaks.until for tending in s.mirrors.tending.values())]


# -- the report


def _build_copy_report(s: MirrorsScope, f: Facts, tending: Tending, uses: Uses) -> CopyReport:
    """A new device is diskless until its attach has ended. That is no failure of the disk."""
    attaching = tending.is_doing(MirrorStep.ATTACH) and f.copy.disk is Disk.DISKLESS and not f.copy.primary
    failed = next((step for step, each in tending.attempts.items() if each.why), None)
    return CopyReport(
        state=replace(f.copy, disk=Disk.UNKNOWN) if attaching else f.copy,
        stand=rules.stand_to_report(f) if mirror_state.is_row_committed(s, f.row) else Stand.NONE,
        number=f.row.number,
        promoting=tending.is_doing(MirrorStep.PROMOTE, MirrorStep.FORCE),
        used=f.row.name in uses.open,
        done=tending.done,
        failed=failed,
        why="" if failed is None else tending.attempts[failed].why,
        source=tending.source,
        scrub=None if tending.scrub is None else tending.scrub.report,
        pause_s=resync_backoff.pause_after_breaks_ms(tending.breaks.count) // 1000,
    )


def _send_report_if_changed(s: MirrorsScope, report: MirrorReport) -> None:
    """Send the report if it has changed."""
    awaited = bool(local_mirrors(s)) or report.host is not None
    if awaited and s.group.settled and s.me in s.group.peers and report != s.mirrors.told:
        s.mirrors.told = report
        s.out.emit(Multicast(report))
