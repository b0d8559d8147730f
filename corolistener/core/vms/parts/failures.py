"""The failed operations and the crashes of one VM on this node, and when to try again."""

from dataclasses import dataclass
from enum import Enum

from corolistener.core.model.config import Timing
from corolistener.core.protocol.events import UNRESUMABLE, Outcome, Result
from corolistener.ids import Instant

CRASHES_MOST = 3
STARTS_MOST = 3
"""A node stops restarting a VM after `CRASHES_MOST` crashes within `CRASHES_MS`, or after `STARTS_MOST` failed starts."""
RESUMES_MOST = 10
"""After this number of refused resumes in a row, the VM boots. With the default back-off, they take 90 s."""
CRASHES_MS = 600_000
LOCKED_MOST = 40
LOCKED_MS = 5000
"""This number of starts that fail on the lock of an image do not count toward `STARTS_MOST`, and are at most `LOCKED_MS` apart.
Every other node would fail on the same lock, and the VM's former node may release it at any moment."""
CAUSE_MS = 3000
"""How long to wait for the hypervisor to report why an instance stopped (ms). After this time, a crash is assumed."""


class Stop(Enum):
    """What this node knows about the cause of the last instance's stop."""

    EXPLAINED = "explained"
    PERHAPS_CRASH = "perhaps-crash"
    """The cause is awaited, and the guest was running."""
    NO_CRASH = "no-crash"
    """The cause is awaited, but the guest was paused, ending or migrating."""
    ASSUMED_CRASH = "assumed-crash"
    """No cause was reported in time. A late report may still show a user's shutdown."""


@dataclass(slots=True)
class Failures:
    """What has gone wrong with a VM on this node.

    - `attempts`: how often the last operation has failed in a row. `why`: the reason of the last failure.
    - `locked`: how many of the `attempts` were starts that found an image locked, up to `LOCKED_MOST`.
    - `refusals`: how many of the last `attempts` were resumes that waiting is not known to help.
    - `retry_at`: the earliest time to repeat the last operation. `again_at`: the earliest time for any resume or start.
    - `marks`: the number of consecutive label writes that the hypervisor's reports have not confirmed.
    - `crashes`: the number of crashes since `crashed_at`. `unlogged` is True until the last one is logged.
    - `exhausted`: the generation in which this node gave up starting the VM. The master may then place the VM elsewhere.
    - `stopped_at`: when the instance disappeared, while the cause of its `stop` is awaited.
    """

    attempts: int = 0
    why: str = ""
    locked: int = 0
    refusals: int = 0
    retry_at: Instant = Instant(0)
    again_at: Instant = Instant(0)
    marks: int = 0
    crashes: int = 0
    crashed_at: Instant = Instant(0)
    unlogged: bool = False
    exhausted: int = 0
    stop: Stop = Stop.EXPLAINED
    stopped_at: Instant | None = None

    @property
    def awaits_cause(self) -> bool:
        return self.stopped_at is not None

    # -- operations

    def reset_attempts(self) -> None:
        """Forget the attempts of the last operation."""
        self.attempts = 0
        self.locked = 0
        self.refusals = 0

    def forget_refusals(self) -> None:
        self.refusals = 0

    def record_success(self, now: Instant) -> None:
        self.reset_attempts()
        self.retry_at = now

    def count_failure(self, outcome: Outcome, urgent: bool, now: Instant, timing: Timing) -> None:
        """Count a failed operation. An `urgent` one is retried with the shortest back-off."""
        self.why = outcome.why or outcome.result.value
        self.attempts += 1
        self.refusals = self.refusals + 1 if UNRESUMABLE in outcome.facts else 0
        if outcome.result is Result.REFUSED:
            self.attempts = max(self.attempts, self.locked + STARTS_MOST)
        if outcome.result is Result.LATER and self.locked < LOCKED_MOST:
            self.locked += 1
            pause_ms = min(timing.retry_delay_ms(self.locked), LOCKED_MS)
        else:
            pause_ms = timing.retry_delay_ms(1 if urgent else self.attempts - self.locked)
        self.retry_at = Instant(now + pause_ms)

    def count_refused_start(self, why: str, again: bool, now: Instant, timing: Timing) -> None:
        """Count a start that has failed before the hypervisor was asked. `again`: the last operation was a start too."""
        self.attempts = self.attempts + 1 if again else 1
        self.why = why
        self.retry_at = Instant(now + timing.retry_delay_ms(self.attempts))

    def blame_start_on_lock(self, timed_out: bool, counted_most: int, retry_by: Instant) -> None:
        """Blame the last start on a lock, and take back its count if `counted_most` such starts are counted already."""
        if timed_out:
            self.locked += 1
        if self.locked > counted_most:
            self.locked -= 1
            self.attempts -= 1
        self.retry_at = min(self.retry_at, retry_by)

    def set_retry_time(self, at: Instant) -> None:
        self.retry_at = at

    def count_label_write(self, now: Instant, timing: Timing) -> None:
        self.marks += 1
        self.retry_at = Instant(now + timing.retry_delay_ms(self.marks + 1))

    def confirm_label_write(self) -> None:
        """End the wait for the label's report, so that the next label can follow at once."""
        if self.marks and not self.attempts:
            self.retry_at = Instant(0)
        self.marks = 0

    # -- pauses that a failure has caused

    def set_reason(self, why: str) -> None:
        self.why = why

    def delay_next_run(self, until: Instant) -> None:
        self.again_at = until

    # -- stops

    def await_cause(self, ran: bool, now: Instant) -> None:
        self.stop = Stop.PERHAPS_CRASH if ran else Stop.NO_CRASH
        self.stopped_at = now

    def stop_awaiting_cause(self) -> None:
        """Stop waiting for a cause. An assumed crash stays assumed."""
        if self.awaits_cause:
            self.mark_stop_explained()

    def mark_stop_explained(self) -> None:
        """Forget the last stop, because its cause is known or no longer matters."""
        self.stop = Stop.EXPLAINED
        self.stopped_at = None

    def assume_crash(self) -> None:
        self.stop = Stop.ASSUMED_CRASH
        self.stopped_at = None

    def take_back_crash(self) -> None:
        self.crashes -= 1
        self.reset_attempts()
        self.why = ""

    def count_crash(self, now: Instant, timing: Timing) -> None:
        """Count a crash. The first restart is immediate; later restarts have a back-off."""
        if not self.crashes or now >= self.crashed_at + CRASHES_MS:
            self.crashes = 0
            self.crashed_at = now
        self.crashes += 1
        self.why = "it crashed"
        self.unlogged = True
        pause_ms = timing.retry_delay_ms(self.crashes + 1) if self.crashes > 1 else 0
        self.retry_at = self.again_at = Instant(now + pause_ms)
        self.attempts = max(self.attempts, 1)

    def pop_unlogged_crash(self) -> bool:
        """Return whether a crash must be logged now."""
        unlogged = self.unlogged
        self.unlogged = False
        return unlogged

    # -- giving up

    def give_up(self, generation: int) -> None:
        self.exhausted = generation

    def clear(self) -> None:
        """Forget the failures and their back-offs."""
        self.reset_attempts()
        self.exhausted = 0
        self.crashes = 0
        self.marks = 0
        self.why = ""
        self.retry_at = self.again_at = Instant(0)
