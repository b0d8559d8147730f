"""A virtual hardware watchdog: it runs independently of the machine's software, and resets the machine if it is not fed."""

from collections.abc import Callable

from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog, ShortenWatchdog, SwitchWatchdog
from corolistener.core.protocol.events import Outcome, Result
from corolistener.sim.heap import Heap


class Watchdog:
    """The watchdog of one machine.

    - `timeout_ms`: the timeout, or 0 if the machine has no watchdog.
    - `first_ms`: the timeout that a new daemon sets. `most_ms`: the longest that the device accepts.
    - `works`: False if the watchdog is defective: it never resets the machine, although the cluster relies on the reset.
    - `kept`: False if no holder keeps the descriptor open. The end of the daemon is then the last close.
    - `feeds_slowly`: True if the daemon takes the device for that of a BMC. Its feeds still arrive at once.
    """

    def __init__(self, heap: Heap, timeout_ms: int, bite: Callable[[], None]) -> None:
        self.heap = heap
        self.timeout_ms = timeout_ms
        self.bite = bite
        self.first_ms = timeout_ms
        self.most_ms = 600_000
        self.works = True
        self.kept = True
        self.feeds_slowly = False
        self.fed_at: int | None = None
        self.armed_at = 0
        self.held: int | None = None

    @property
    def armed(self) -> bool:
        return self.fed_at is not None

    def open(self, timeout_ms: int = 0) -> int:
        """Arm the watchdog, unless it is still armed from a previous daemon. Returns the device's timeout in ms."""
        if self.timeout_ms and not self.armed:
            self.armed_at = self.heap.now
            self.timeout_ms = timeout_ms or self.first_ms
            self._restart_timer()
        return self.timeout_ms

    def perform_action(self, action: FeedWatchdog | DisarmWatchdog | SwitchWatchdog | ShortenWatchdog) -> Outcome:
        """Carry out an action of the lane `watchdog`."""
        match action:
            case FeedWatchdog(timeout_ms=asked_ms) if asked_ms and self.armed:
                self.timeout_ms = min(asked_ms, self.most_ms)
                self._restart_timer()
                return Outcome(Result.DONE, facts=(("timeout_ms", str(self.timeout_ms)), ("asked_ms", str(asked_ms))))
            case FeedWatchdog():
                self.feed()
            case SwitchWatchdog(on=True):
                self.open(self.timeout_ms)
            case ShortenWatchdog(timeout_ms=timeout_ms):
                if self.armed:
                    self._restart_timer(self.timeout_ms - timeout_ms)
                return Outcome(Result.DONE, facts=(("timeout_ms", str(timeout_ms)),))
            case _:
                self.disarm()
        return Outcome(Result.DONE)

    def feed(self) -> None:
        if self.armed:
            self._restart_timer()

    def close(self) -> None:
        """Close the daemon's descriptor. The last close feeds the device."""
        if not self.kept:
            self.feed()

    def disarm(self) -> None:
        """Disarm the watchdog until it is opened again. A power loss also disarms it."""
        self.fed_at = self.held = None

    def pause_timer(self) -> None:
        """Pause the watchdog's timer, as happens in a suspended virtual machine."""
        if self.fed_at is not None:
            self.held = self.heap.now - self.fed_at
            self.fed_at = -1

    def resume_timer(self) -> None:
        """Resume the watchdog's timer with the remaining time."""
        if self.held is not None and self.fed_at == -1:
            self._restart_timer(self.held)
        self.held = None

    def _restart_timer(self, passed: int = 0) -> None:
        fed_at = self.fed_at = self.heap.now - passed
        self.heap.after(max(0, self.timeout_ms - passed), lambda: self._reset_machine_if_not_fed(fed_at))

    def _reset_machine_if_not_fed(self, fed_at: int) -> None:
        if self.fed_at == fed_at and self.works:
            self.disarm()
            self.bite()
