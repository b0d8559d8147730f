"""Watches the duties of the acting master: the cloud IP, the database and the service.

A duty fails if its check reports that it is down, or if the action that takes it fails. The master then takes the duty again.
After more than `max_restarts` failures the master gives up (core/mastership/ability), and the election prefers another node.
The repairs continue for as long as this node stays master.

Only a clear "down" from a trusted hook is a failure. The shipped hooks are trusted. Another hook is trusted once it has
reported that its duty works. A check that hangs or fails proves nothing, and is only reported.

A repair only starts a duty, and never stops it, so a wrong verdict costs nothing. It is an ordinary start: it needs the lease,
and waits for former masters. The state of the duties travels in the heartbeats, so a takeover sends no additional message.

A custom hook's `start` may return before the service runs. The service then has `timeout_s` to come up. After a failure it gets
twice the time that it last needed, at least START_MS, and that doubles with each further failure, up to `timeout_s`.
"""

from collections.abc import Iterator

from corolistener.core.mastership import ability, standby
from corolistener.core.mastership.duties import Duty, DutyName, Watch
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.config import Serving
from corolistener.core.model.health import WHY_MOST, Condition, DutyHealth
from corolistener.core.model.later import Extra
from corolistener.core.model.lifecycle import Mode, Phase
from corolistener.core.protocol.events import DutyChecked, Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

FORGIVEN_MS = 600_000
"""The failures of a duty are forgotten after it has worked for this time."""
STABLE_MS = 30_000
"""A master that gave up but was not replaced is able again after its duties have worked for this time."""
ATTEMPTS_MS = 3000
"""Failed attempts to take a duty count as one failure within this time, because the first retries follow each other quickly."""
REPAIR_MS = 1000
"""The delay of the second repair. The first repair is immediate, and each later one waits twice as long."""
START_MS = 10_000
"""The least time that a custom hook gets between a successful start and the report that its duty works."""
NO_REPLICA = "this node has no replica, so the service waits for a node that has one"
PAUSE = ("watching", "paused")
"""The kind and key of the ledger row that pauses the watching. Its text names the operator."""


def paused_by(s: MastershipScope) -> str:
    """Return the operator who has paused the watching of service and database; '' if it is not paused."""
    row = s.replica.ledger.extras.get(PAUSE)
    return row.text if row is not None else ""


def pause_row(paused: bool, by: str) -> Extra:
    """Return the ledger row that begins or ends a pause."""
    return Extra(*PAUSE, (by or "an operator") if paused else "")


def _duties_with_hooks(s: MastershipScope) -> Iterator[tuple[Duty, str]]:
    """Yield the configured duties that a hook checks, each with the path of a custom hook, or '' for the shipped hook."""
    serving = s.config.serving
    if serving.promotes:
        yield s.duties.database, serving.database_hook
    if serving.hook is not None:
        yield s.duties.service, serving.hook


def watched_duties(s: MastershipScope) -> list[Duty]:
    """Return the configured duties that must work for the manager to serve."""
    return ([s.duties.address] if s.config.cloud is not None else []) + [duty for duty, _ in _duties_with_hooks(s)]


def duties_to_check(s: MastershipScope) -> dict[str, int]:
    """Return the duties that the daemon must check now, each with the number that `DutyChecked` must carry."""
    held = [duty for duty, _ in _duties_with_hooks(s) if s.role.acting and duty.established and duty.ticket is None]
    return {duty.name.value: duty.watch.run for duty in held}


def on_config_changed(s: MastershipScope, old: Serving) -> None:
    """Start a service that the settings have just got. The master has taken that duty before, but nothing was started."""
    added = old.hook is None and s.config.serving.hook is not None
    if added and s.role.acting and s.duties.service.had is True:
        s.duties.service.had = False


def on_duty_checked(s: MastershipScope, event: DutyChecked, now: Instant) -> None:
    """Record the result of a check, unless the duty was taken again after the check began."""
    for duty, hook in _duties_with_hooks(s):
        watch = duty.watch
        if duty.name.value == event.duty and duties_to_check(s).get(event.duty) == event.run:
            watch.works = event.works
            watch.why = event.why[-WHY_MOST:]
            if event.works and not watch.confirmed:
                watch.start_ms = now - watch.since if watch.since else None
            if event.works:
                watch.confirmed = True
                watch.trusted = hook


def on_master_report(s: MastershipScope, sender: NodeId, duties: tuple[DutyHealth, ...]) -> None:
    """Record the master's report. Trust the hooks that work there, so that a duty which never comes up here is noticed."""
    if sender != s.elected.master or sender == s.me or s.duties.heard == (sender, duties):
        return
    s.duties.heard = sender, duties
    for duty, hook in _duties_with_hooks(s):
        if any(each.duty == duty.name.value and each.condition is Condition.OK for each in duties):
            duty.watch.trusted = hook


def on_duty_action_finished(s: MastershipScope, duty: Duty, outcome: Outcome, now: Instant) -> None:
    """Record the outcome of an action that takes a duty."""
    watch = duty.watch
    if not duty.toward or not s.role.acting or outcome.result is Result.SUPERSEDED or duty not in watched_duties(s):
        return
    watch.discard_checks()
    watch.why = outcome.why[-WHY_MOST:]
    if outcome.result is Result.DONE:
        duty.established = True
        watch.since = now
        watch.confirmed = False
    elif outcome.result is not Result.LATER:
        # A problem of the machine has its own, shorter bar. It must not also count as a failure of the duty.
        counts = not s.ability.machine.found and not (watch.failure and now < watch.counted_at + ATTEMPTS_MS)
        _record_failure(s, duty, watch.why or outcome.result.value, counts, now)


def supervise_duties(s: MastershipScope, now: Instant) -> None:
    """Mark failed duties for repair, and log failures and recoveries."""
    _apply_pause_row(s)
    if not s.role.acting:
        for duty in s.duties.all_duties() if s.mode is not Mode.ADOPTING else ():
            duty.established = False
            duty.watch.failure = ""
            duty.watch.failures = 0
        return
    if (why := s.ability.uplink.why) and s.duties.address.watch.failure != why:
        _record_failure(s, s.duties.address, why, False, now)
    for duty, hook in _duties_with_hooks(s):
        _repair_if_down(s, duty, hook, now)
    for duty in watched_duties(s):
        _clear_failure_if_repaired(s, duty, now)
    if s.ability.gave_up and (s.duties.paused or all(_has_worked_for(duty, STABLE_MS, now) for duty in watched_duties(s))):
        ability.lift_duty_bar(s)


def _apply_pause_row(s: MastershipScope) -> None:
    by = paused_by(s)
    if bool(by) == s.duties.paused:
        return
    s.duties.paused = bool(by)
    s.out.log(NoteCode.WATCHING_PAUSED, by=by) if by else s.out.log(NoteCode.WATCHING_RESUMED)
    for duty, _ in _duties_with_hooks(s):
        duty.watch.discard_checks()  # the last check may be older than the operator's last step


def _repair_if_down(s: MastershipScope, duty: Duty, hook: str, now: Instant) -> None:
    """Start the repair of a duty that is down. The service waits for the database, whose failure may be the cause."""
    condition = _checked_condition(s, duty, hook, now)
    if condition is Condition.UNWATCHED:
        s.log_if_changed(f"unwatched-{duty.name.value}", NoteCode.DUTY_UNWATCHED, duty=duty.name.value, why=duty.watch.why)
    elif condition is Condition.OK:
        s.out.told.pop(f"unwatched-{duty.name.value}", None)
    waits = s.duties.paused or (duty is s.duties.service and s.duties.database.watch.failure)
    if condition is Condition.FAILED and duty.had is True and not waits:
        _record_failure(s, duty, duty.watch.why, True, now)
        repairs = duty.watch.failures - 1 or int(bool(s.ability.gave_up))
        duty.had = None
        duty.retry_at = Instant(now + (s.config.timing.retry_delay_ms(repairs, REPAIR_MS) if repairs else 0))


def _checked_condition(s: MastershipScope, duty: Duty, hook: str, now: Instant) -> Condition:
    """Return the state of a duty according to its last check."""
    watch = duty.watch
    if not duty.established or duty.ticket is not None:
        return Condition.STARTING
    if watch.works is None:
        return Condition.UNWATCHED if watch.why and not duty.failures else Condition.STARTING
    if watch.works:
        return Condition.OK
    if not watch.confirmed and now < _start_deadline(s, watch, hook):
        return Condition.STARTING
    return Condition.FAILED if hook in ("", watch.trusted) else Condition.UNWATCHED


def _start_deadline(s: MastershipScope, watch: Watch, hook: str) -> Instant:
    """Return the time by which the hook must report that a started duty works.

    A shipped hook returns only when its duty runs. A custom hook may return earlier. It gets the service's timeout at first,
    and then twice the time that it last needed. Each further failure doubles that time, so a slow start is not cut short.
    """
    most_ms = s.config.serving.stop_ms if hook else 0
    if watch.start_ms is None or hook != watch.trusted:
        return Instant(watch.since + most_ms)
    return Instant(watch.since + min(most_ms, max(START_MS, 2 * watch.start_ms) << min(16, max(0, watch.failures - 1))))


def _record_failure(s: MastershipScope, duty: Duty, why: str, counts: bool, now: Instant) -> None:
    """Record a failure of a duty. Give up if the failure `counts` and is one too many."""
    watch = duty.watch
    name = duty.name.value
    first = not watch.failure
    watch.failure = why or "it is down"
    if first:
        watch.failed_at = now
    if counts:
        watch.failures = watch.failures + 1
        watch.counted_at = now
    if first or counts:
        s.out.log(NoteCode.DUTY_FAILED, duty=name, why=watch.failure, failures=watch.failures)
    if counts and watch.failures > s.config.serving.max_restarts and not s.duties.paused:
        if not s.ability.gave_up:
            s.out.log(NoteCode.DUTY_GIVEN_UP, duty=name, why=watch.failure, failures=watch.failures)
        ability.give_up_duty(s, name, f"its {name} keeps failing: {watch.failure}", now)


def _clear_failure_if_repaired(s: MastershipScope, duty: Duty, now: Instant) -> None:
    watch = duty.watch
    if watch.failure and duty.had is True and _duty_condition(s, duty, now) in (Condition.OK, Condition.UNWATCHED):
        s.out.log(NoteCode.DUTY_REPAIRED, duty=duty.name.value, ms=now - watch.failed_at)
        watch.failure = ""
    if _has_worked_for(duty, FORGIVEN_MS, now):
        watch.failures = 0


def _has_worked_for(duty: Duty, ms: int, now: Instant) -> bool:
    return duty.had is True and not duty.watch.failure and now >= duty.watch.since + ms


def _duty_condition(s: MastershipScope, duty: Duty, now: Instant) -> Condition:
    if duty.name is DutyName.ADDRESS:
        if s.ability.uplink.why:
            return Condition.FAILED
        if duty.had:
            return Condition.OK
        return Condition.STARTING
    return next(_checked_condition(s, duty, hook, now) for each, hook in _duties_with_hooks(s) if each is duty)


def update_duty_report(s: MastershipScope, now: Instant) -> None:
    """Update the state of the watched duties, which the heartbeats of the acting master carry."""
    s.duties.report = tuple(_duty_health(s, duty, now) for duty in watched_duties(s)) if s.role.acting else ()
    if s.role.acting and not s.config.serving.promotes and standby.lacks_needed_replica(s):
        s.duties.report += (DutyHealth(DutyName.DATABASE.value, Condition.FAILED, NO_REPLICA),)


def _duty_health(s: MastershipScope, duty: Duty, now: Instant) -> DutyHealth:
    watch = duty.watch
    condition = _duty_condition(s, duty, now)
    if watch.failure and not (s.duties.paused and condition is Condition.OK):
        return DutyHealth(duty.name.value, Condition.FAILED, watch.failure, watch.failures)
    if s.role.phase is Phase.WAITING and duty is not s.duties.address and not duty.established:
        condition = Condition.WAITING
    return DutyHealth(duty.name.value, condition, watch.why, watch.failures)


def next_deadlines(s: MastershipScope) -> list[Instant]:
    """Return when a start is overdue, and when failures are forgotten."""
    if not s.role.acting:
        return []
    at = [_start_deadline(s, duty.watch, hook) for duty, hook in _duties_with_hooks(s) if duty.watch.works is False]
    for watch in (duty.watch for duty in watched_duties(s)):
        if watch.failures:
            at += [Instant(watch.since + FORGIVEN_MS)]
        if s.ability.gave_up:
            at += [Instant(watch.since + STABLE_MS)]
    return at
