"""The duties of a master: address, database, service lock, service, relocated lock. Each has a wanted and an actual state.

Duties are level-triggered: only the difference between these two states determines the next action. So a lost result, a
restart, or a new decision during an action needs no special case."""

from dataclasses import dataclass, field
from enum import Enum

from corolistener.core.model.backoff import Backoff
from corolistener.core.model.config import Timing
from corolistener.core.model.health import DutyHealth
from corolistener.core.protocol.actions import Lock
from corolistener.core.protocol.events import HoldingsFound, Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId, Ticket

AT_ONCE = 5
CALM_MS = 10_000
LONGEST_PAUSE = 16
"""Rate limits for undoing another program's changes to a master resource, such as the cloud IP. The first 5 corrections are
immediate. Later corrections have a back-off of up to 16 times `retry_first_ms`, until the program has changed nothing for 10 s.
Otherwise two programs that undo each other's work would use a whole processor."""


class DutyName(Enum):
    """The resources that a master holds (its duties), in the order in which it acquires them."""

    ADDRESS = "address"
    DATABASE = "database"
    SERVICE_LOCK = "service-lock"
    SERVICE = "service"
    RELOCATED_LOCK = "relocated-lock"


@dataclass(slots=True)
class Watch:
    """The observed state of one duty (core/mastership/health).

    - `run`: a number that changes whenever earlier checks become stale.
    - `works`, `why`: the result of the last check. `works` is None if there is no result.
    - `since`: when the duty was last taken; 0 if it was inherited.
    - `confirmed`: True if a check has found the duty working since then. `start_ms`: how long that took the last time.
    - `trusted`: the hook that is known to report a working duty as working.
    - `failure`, `failed_at`: why and since when the duty does not work; `failure` is '' after the repair.
    - `failures`, `counted_at`: the number of recent failures, and the time of the last.
    """

    run: int = 0
    works: bool | None = None
    why: str = ""
    since: Instant = Instant(0)
    confirmed: bool = False
    start_ms: int | None = None
    trusted: str = ""
    failure: str = ""
    failed_at: Instant = Instant(0)
    failures: int = 0
    counted_at: Instant = Instant(0)

    def discard_checks(self) -> None:
        """Discard the last check, and any check in flight."""
        self.run = self.run + 1
        self.works = None
        self.why = ""


@dataclass(slots=True)
class Duty:
    """One resource that a master holds (a duty), such as the cloud IP or the service.

    - `had`: whether this node holds the duty; None if unknown, for example during an action or after a failed action.
    - `found`: True if the duty was inherited from a previous daemon process of this boot, and is not verified yet.
    - `undone`: True if another program changed the duty's state while an action was in flight.
    - `hard`: True if the latest action kills the service instead of stopping it cleanly.
    - `established`: True if this master has had the duty. Taking it again is then a repair.
    """

    name: DutyName
    had: bool | None = False
    found: bool = False
    undone: bool = False
    hard: bool = False
    ticket: Ticket | None = None
    toward: bool = False
    tried: bool = False
    failures: int = 0
    retry_at: Instant = Instant(0)
    disturbances: int = 0
    corrected_at: Instant = Instant(0)
    established: bool = False
    watch: Watch = field(default_factory=Watch)

    def is_action_due(self, wanted: bool, now: Instant) -> bool:
        """Return whether an action must start now to take the duty (if `wanted`) or to release it."""
        if self.ticket is not None:
            return self.toward != wanted
        if self.had is wanted:
            return False
        return now >= self.retry_at or self.toward != wanted

    def begin_action(self, ticket: Ticket, wanted: bool, hard: bool = False) -> None:
        if self.toward != wanted:
            self.failures = 0
            self.tried = False
        if hard and not self.hard:
            self.failures = 0
        self.ticket = ticket
        self.toward = wanted
        self.had = None
        self.hard = hard
        self.undone = False

    def record_outcome(self, ticket: Ticket, outcome: Outcome, now: Instant, timing: Timing) -> bool:
        """Record the outcome of an action. Return False if it is not the newest action of this duty."""
        if ticket != self.ticket:
            return False
        self.ticket = None
        self.found = False
        if outcome.result is Result.DONE:
            self.had = None if self.undone else self.toward
            self.failures = 0
            self.tried = True
            self.retry_at = max(now, self.corrected_at)
        elif outcome.result is Result.SUPERSEDED:
            self.retry_at = now
        else:
            self.tried = True
            self.failures += 1
            self.retry_at = Instant(now + timing.retry_delay_ms(self.failures))
        return True

    @property
    def keeps(self) -> bool:
        """True if the duty is held or being acquired. Such a duty is kept even if the conditions to acquire it end."""
        return self.had is True or (self.ticket is not None and self.toward)

    @property
    def attempted(self) -> bool:
        """True if the duty is held, or was tried and is being retried."""
        return self.had is True or self.established or (self.tried and self.toward)

    @property
    def may_be_held(self) -> bool:
        """True if this node possibly holds the duty and has not begun to release it."""
        return self.had is not False and (self.ticket is None or self.toward)

    def on_external_change(self, given: bool, now: Instant, timing: Timing) -> None:
        """Record that another program removed the duty's resource from this node, or added it (if `given`).

        The change is reverted immediately, or after the action in flight. Repeated changes cause a back-off (see AT_ONCE).
        """
        self.disturbances = self.disturbances + 1 if now < self.corrected_at + CALM_MS else 1
        backoff = Backoff(timing.retry_first_ms, (LONGEST_PAUSE + 1) * timing.retry_first_ms)
        # Subtract the first delay, so that the pauses are 0, 1, 3, 7, 15, 16 times `retry_first_ms`.
        pause_ms = backoff.delay_ms(1 + max(0, self.disturbances - AT_ONCE)) - backoff.first_ms
        self.corrected_at = Instant(now + pause_ms)
        if self.ticket is None:
            self.had = None
            self.retry_at = self.corrected_at
        else:
            self.undone = self.undone or given or self.toward

    def force_release_again(self) -> None:
        """Mark the state of a released duty as unknown, so that the release action runs again."""
        if self.ticket is None and self.had is False:
            self.had = None

    def retry_deadline(self, wanted: bool) -> Instant | None:
        return self.retry_at if self.ticket is None and self.had is not wanted else None


@dataclass(slots=True)
class Duties:
    """All duties of a master.

    `appeared` records, for each device, how often other programs added the cloud IP, and when they last did so.
    `paused` is True while an operator forbids repairs of the database and the service. `report` is the state of the duties
    that this node sends in its heartbeats. `heard` has the master and the report in its last heartbeat.
    """

    address: Duty = field(default_factory=lambda: Duty(DutyName.ADDRESS))
    database: Duty = field(default_factory=lambda: Duty(DutyName.DATABASE))
    service_lock: Duty = field(default_factory=lambda: Duty(DutyName.SERVICE_LOCK))
    service: Duty = field(default_factory=lambda: Duty(DutyName.SERVICE))
    relocated_lock: Duty = field(default_factory=lambda: Duty(DutyName.RELOCATED_LOCK))
    appeared: dict[str, tuple[int, Instant]] = field(default_factory=dict)
    paused: bool = False
    report: tuple[DutyHealth, ...] = ()
    heard: tuple[NodeId | None, tuple[DutyHealth, ...]] = (None, ())

    def adopt_holdings(self, found: HoldingsFound, out: Out) -> None:
        """Adopt the master duties that the previous daemon process left behind. Keep them until the election ends.

        The service lock is taken after the database and before the service. So a held lock implies that the database was taken.
        If the lock is held but the service is not running, the service may be starting, and its state counts as unknown.
        """
        self.database.had = Lock.SERVICE in found.locks
        self.address.had = self.address.found = found.address
        self.service_lock.had = self.service_lock.found = Lock.SERVICE in found.locks
        self.relocated_lock.had = self.relocated_lock.found = Lock.RELOCATED in found.locks
        # A missing lock does not show that the service has stopped: a node without a lease releases the lock first. The hook
        # may also report a half-stopped service as stopped. Only the deadline lasts until a stop has succeeded.
        self.service.found = found.service
        if self.service.found:
            self.service.had = True
        elif self.service_lock.had or found.deadline:
            self.service.had = None
        else:
            self.service.had = False
        self.database.established = self.service.established = self.service_lock.had and self.relocated_lock.had
        if not self.nothing_held:
            locks = ",".join(lock.value for lock in found.locks)
            out.log(NoteCode.ADOPTED, address=found.address, locks=locks, service=self.service.found)

    def all_duties(self) -> tuple[Duty, ...]:
        return (self.address, self.database, self.service_lock, self.service, self.relocated_lock)

    def controlled_duties(self) -> tuple[Duty, ...]:
        """Return the duties for which actions may start. During a pause, the operator controls the service and the database."""
        return tuple(duty for duty in self.all_duties() if not (self.paused and duty.established and duty is not self.address))

    def visible_duties(self) -> tuple[Duty, ...]:
        """Return the duties that are visible to users. The database is omitted, because it stops with the service."""
        return (self.address, self.service_lock, self.service, self.relocated_lock)

    @property
    def nothing_held(self) -> bool:
        return all(duty.had is False and duty.ticket is None for duty in self.visible_duties())

    @property
    def service_stopped(self) -> bool:
        """True if the service and the primary database are confirmed stopped."""
        return self.service.had is False and self.database.had is False

    @property
    def service_fails(self) -> bool:
        return self.service.failures > 0 or bool(self.service.watch.failure)

    @property
    def nothing_serves(self) -> bool:
        """True if this node holds no duty that prevents another node from being master.

        A lock file whose removal has failed, for example on a read-only file system, is ignored because it affects only this
        node. The removal is retried, but other nodes do not wait for it.
        """
        locks = (self.service_lock, self.relocated_lock)
        stuck = [lock for lock in locks if not lock.toward and lock.failures]
        return all((duty.had is False and duty.ticket is None) or duty in stuck for duty in self.visible_duties())

    def is_first_attempt_over(self, addressed: bool) -> bool:
        """Return whether the master has finished its first attempt to acquire its duties, so that its other work may start.

        A failed duty that is being retried does not delay that work. Duties that depend on the failed duty do not delay it
        either. Otherwise a service that cannot start would block unrelated work: changes of corosync.conf, and the readmission
        of nodes.
        """
        if addressed and not self.address.attempted:
            return False
        if self.database.tried and self.database.had is not True:
            return True
        first = next((duty for duty in (self.service_lock, self.service, self.relocated_lock) if duty.had is not True), None)
        return first is None or first.attempted


def wanted_duties(duties: Duties, acting: bool, no_other_holder: bool, planned: bool, addressed: bool) -> dict[DutyName, bool]:
    """Return which duties are wanted now.

    - `acting`: True if this node is master and may act.
    - `no_other_holder`: True if no former master can still run the service.
    - `planned`: True if this node hands over mastership in an orderly way, and so stops the service first.
    - `addressed`: True if a cloud IP is configured.
    """
    if not acting:
        return _wanted_while_releasing(duties, planned)
    addressing = addressed and not duties.address.attempted
    start = no_other_holder and not addressing
    relocated = duties.relocated_lock.keeps
    moved = relocated or duties.database.had is True
    locked = duties.service_lock.had is True or duties.service_lock.found
    return {
        DutyName.ADDRESS: addressed,
        DutyName.DATABASE: duties.database.keeps or (start and any((duties.database.established, not relocated))),
        DutyName.SERVICE_LOCK: duties.service_lock.keeps or (start and moved),
        DutyName.SERVICE: duties.service.keeps or (start and moved and locked),
        DutyName.RELOCATED_LOCK: relocated or (start and duties.service.had is True),
    }


def _wanted_while_releasing(duties: Duties, planned: bool) -> dict[DutyName, bool]:
    """Return the duties to keep while this node is not acting as master.

    In a planned handover, the node keeps the cloud IP and the locks until the service has stopped."""
    serving = duties.service.had is not False or duties.service.ticket is not None
    late = planned and serving and not (duties.service.tried and not duties.service.toward)
    kept = {duty.name: late and duty.had is True for duty in duties.all_duties()}
    return {**kept, DutyName.DATABASE: False, DutyName.SERVICE: False}
