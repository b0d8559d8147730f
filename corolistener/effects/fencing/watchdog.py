"""The effect of lane `watchdog`: a device that resets this machine unless it is fed (docs/internals/safety.md).

- The daemon feeds only for FeedWatchdog and disarms only for DisarmWatchdog or SwitchWatchdog, because the other nodes
  rely on this node being reset when the core stops feeding. If this process ends without disarming (an error, SIGKILL, a
  restart), the watchdog keeps running. The exception is a device that resets nothing any more (`Altered`).
- Opening or closing the device also feeds it. A daemon in a crash loop would thus prevent the reset, although no working daemon
  controls the VMs. So the descriptor stays open in other processes until the watchdog is disarmed (daemon/process/holder), and
  a new daemon takes over the descriptor without feeding the device.
- During a hold, the keeper feeds too (effects/keeper/feeder). `forget` ends that before the device is stopped.
- A feed is one short call, but some drivers (IPMI) wait for slow hardware. So feeds run in a separate thread and do not block
  the event loop. The thread feeds only on request. A feed is rejected while the previous feed is still in progress, because a
  queued feed could happen too late and postpone a required reset.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import Protocol, TypeVar

from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog, ShortenWatchdog, SwitchWatchdog
from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.fencing.watchdog_ioctls import IPMI
from corolistener.errors import EffectError

T = TypeVar("T")
Facts = tuple[tuple[str, str], ...]
PRIORITY = 1
"""Real-time priority of the watchdog thread, the same as for the event loop. At normal priority, feeds would be late when VMs
keep every processor busy."""
REOPEN_S = (0.01, 0.1, 1.0)
"""The pauses between the attempts to arm a stopped watchdog. The device is busy until systemd has closed its descriptor."""


class Mode(Enum):
    """The watchdog mode: required, used if available, or never armed."""

    REQUIRED = "required"
    AUTOMATIC = "automatic"
    OFF = "off"


@dataclass(frozen=True, slots=True)
class Taken:
    """An armed watchdog.

    - `timeout_ms`: the timeout that was read back from the device, times `rounds`.
    - `rounds`: how often the device's timer may run out before the reset.
    - `adopted`: True if the watchdog was already armed, and was taken over without a feed.
    - `stoppable`: False if the watchdog cannot be disarmed (nowayout).
    - `descriptor`: the file descriptor to keep for the next process, or None if a daemon restart needs no descriptor.
    - `pretimeout_ms`: how long before the timeout the device may already end the machine.
    """

    identity: str
    timeout_ms: int
    adopted: bool
    stoppable: bool
    descriptor: int | None
    pretimeout_ms: int = 0
    rounds: int = 1

    @property
    def set_ms(self) -> int:
        """The timeout that the device has."""
        return self.timeout_ms // self.rounds

    @property
    def feeds_slowly(self) -> bool:
        """True if a feed goes through a BMC, which may take seconds."""
        return self.identity == IPMI


class Altered(EffectError):
    """Something else has changed the armed device for good. It now resets after `timeout_ms`, or never if that is 0."""

    def __init__(self, timeout_ms: int, why: str) -> None:
        super().__init__("feed", why)
        self.timeout_ms = timeout_ms


class Device(Protocol):
    """A watchdog device. Every call may block, is made from one thread, and raises EffectError with a remedy."""

    def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
        """Arm the device, with this timeout if possible. If `kept` is given, reuse that descriptor and do not feed the device.

        The watchdog must keep counting down after this process exits. A device that cannot do so is disarmed and rejected.
        """

    def feed(self) -> None:
        """Restart the timeout. Raises Altered if the last returned timeout is no longer true."""

    def shorten_timeout(self, timeout_ms: int) -> int:
        """Set a shorter timeout, which also feeds the device. Return the timeout that was read back."""

    def set_timeout_at_most(self, timeout_ms: int) -> int:
        """Set the longest timeout up to this one that the device has, or else its shortest. Return it. A change feeds."""

    def stop(self) -> None:
        """Stop the device. Raises EffectError if it cannot be stopped."""

    def release(self) -> None:
        """Close the stopped device."""


class Watchdog:
    """This machine's watchdog, if the machine has one.

    - `longer_than_ms`: the maximum duration of a daemon restart. The watchdog's timeout must be longer. If the timeout is too
      short, a newly armed watchdog is stopped again (if possible) and is not used.
    - `kept`: the file descriptor that an earlier process left.
    - `keep`: stores a descriptor for the next process, and returns False if it was not stored. Can block briefly. If it raises
      OSError, the watchdog is not used.
    - `forget`: removes the stored descriptor. Can block briefly.
    - `found`: describes the watchdog as facts for a log entry. It is set by `open`.
    """

    def __init__(
        self,
        mode: Mode,
        device: Device,
        timeout_ms: int,
        *,
        longer_than_ms: int = 0,
        kept: int | None = None,
        keep: Callable[[int], bool] = lambda descriptor: False,
        forget: Callable[[], object] = lambda: None,
    ) -> None:
        self._mode = mode
        self._device = device
        self._timeout_ms = timeout_ms
        self._longer_than_ms = longer_than_ms
        self._kept = kept
        self._keep = keep
        self._forget = forget
        self._thread = ThreadPoolExecutor(1, "watchdog", _set_realtime_priority)
        self._feeding: Future[Facts] | None = None
        self._taken: Taken | None = None
        self._resting: Taken | None = None
        self._untold: Facts = ()
        """What `Altered` has said, until the core gets it. A slow feed is cancelled, and its result is dropped."""
        self.found: Facts = ()
        self.rounds = 1
        self.feeds_slowly = False

    async def open(self) -> int:
        """Arm the watchdog, or take over an armed one. Returns its actual timeout in ms, or 0 if there is no watchdog.

        An armed watchdog is taken over regardless of the configured mode, because the other nodes rely on this watchdog. Only
        the core may stop it. Raises EffectError if a watchdog is required and there is none.
        """
        if self._mode is Mode.OFF and self._kept is None:
            self.found = (("mode", "off"),)
            return 0
        try:
            taken = await self._run_in_thread(partial(self._arm_and_keep_descriptor, self._kept, self._timeout_ms))
        except EffectError as error:
            if self._mode is Mode.REQUIRED:
                raise
            self.found = (("mode", self._mode.value), ("unused", error.why))
            return 0
        return taken.timeout_ms

    async def close(self) -> None:
        """Stop the thread. The device stays armed and open, because closing the last descriptor would feed the device."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def perform(self, action: FeedWatchdog | DisarmWatchdog | SwitchWatchdog | ShortenWatchdog) -> Outcome:
        """Carry out one action of lane `watchdog`. Raises EffectError with the device's error."""
        match action:
            case FeedWatchdog(timeout_ms=timeout_ms):
                return Outcome(Result.DONE, facts=await self._request_feed(timeout_ms))
            case SwitchWatchdog(on=on):
                changed = await self._run_in_thread(self._rearm_if_resting if on else self._disarm_if_stoppable)
                why = "it cannot be stopped" if not on and self._taken is not None else ""
                return Outcome(Result.DONE, why=why, facts=(("idle", _yes_or_no(not on)),) if changed else ())
            case ShortenWatchdog(timeout_ms=timeout_ms):
                timeout_ms = await self._run_in_thread(partial(self._device.shorten_timeout, timeout_ms))
                return Outcome(Result.DONE, facts=(("timeout_ms", str(timeout_ms)),))
            case DisarmWatchdog():
                if self._taken is None:
                    return Outcome(Result.DONE, facts=(("armed", "no"),))
                await self._run_in_thread(partial(self._disarm, self._taken))
                return Outcome(Result.DONE, facts=(("stopped", "yes"),))

    async def _request_feed(self, timeout_ms: int) -> Facts:
        """Feed the device in the thread, with a new timeout unless `timeout_ms` is 0. Return the facts for the outcome."""
        if self._feeding is not None and not self._feeding.done():
            raise EffectError("FeedWatchdog", "the device has not answered the previous feed")
        if untold := self._untold:
            self._untold = ()
            return untold
        if self._resting is not None:
            return ()
        if self._taken is None:
            raise EffectError("FeedWatchdog", "no watchdog is armed")
        self._feeding = self._thread.submit(self._feed_or_set_timeout, timeout_ms)
        facts = await asyncio.wrap_future(self._feeding)
        self._untold = ()
        return facts

    async def _run_in_thread(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    # -- from here on, everything runs in the thread

    def _feed_or_set_timeout(self, asked_ms: int) -> Facts:
        if not asked_ms or self._taken is None:
            try:
                self._device.feed()
            except Altered as altered:
                self._untold = self._accept_altered_timeout(altered)
                return self._untold
            return ()
        self._taken = replace(self._taken, timeout_ms=self._device.set_timeout_at_most(asked_ms))
        return ("timeout_ms", str(self._taken.timeout_ms)), ("asked_ms", str(asked_ms))

    def _accept_altered_timeout(self, altered: Altered) -> Facts:
        """Return the true timeout for the core. With 0 its feeds end, so the keeper must not arm the device again."""
        assert self._taken is not None
        facts = ("timeout_ms", str(altered.timeout_ms)), ("asked_ms", str(self._taken.timeout_ms))
        if altered.timeout_ms:
            self._taken = replace(self._taken, timeout_ms=altered.timeout_ms)
            return facts
        self._disarm(self._taken)
        return *facts, ("unused", altered.why)

    def _disarm_if_stoppable(self) -> bool:
        """Disarm the watchdog if that is possible, and return whether it was disarmed. Otherwise it is fed as before."""
        if (taken := self._taken) is None or not taken.stoppable:
            return False
        self._disarm(taken)
        self._resting = taken
        return True

    def _rearm_if_resting(self) -> bool:
        """Arm the watchdog with the timeout that the other nodes know, and return whether it was stopped before."""
        if self._resting is None:
            return False
        promised_ms = self._resting.timeout_ms
        for pause_s in REOPEN_S:
            with contextlib.suppress(EffectError):
                self._arm_and_keep_descriptor(None, self._resting.set_ms)
                break
            time.sleep(pause_s)
        taken = self._taken or self._arm_and_keep_descriptor(None, self._resting.set_ms)
        if taken.timeout_ms > promised_ms:
            self._disarm(taken)
            raise EffectError("watchdog", f"{taken.identity} now has a timeout of {taken.timeout_ms} ms, not {promised_ms} ms")
        if taken.feeds_slowly and not self._resting.feeds_slowly:
            self._disarm(taken)
            raise EffectError("watchdog", f"{taken.identity} has replaced {self._resting.identity}, and feeds slowly")
        self._resting = None
        return True

    def _arm_and_keep_descriptor(self, descriptor: int | None, timeout_ms: int) -> Taken:
        taken = self._device.arm_or_adopt(descriptor, timeout_ms)
        known = taken.adopted or (self._resting is not None and taken.set_ms == self._resting.set_ms)
        if taken.set_ms - taken.pretimeout_ms <= self._longer_than_ms and not known and taken.stoppable:
            self._device.stop()
            self._device.release()
            less = f" less a pretimeout of {taken.pretimeout_ms} ms" if taken.pretimeout_ms else ""
            why = f"{taken.identity} has a timeout of {taken.set_ms} ms{less}"
            raise EffectError("watchdog", f"{why}, and a restart may take {self._longer_than_ms} ms")
        kept = taken.adopted or self._keep_descriptor_or_disarm(taken)
        self.found = (
            ("mode", self._mode.value),
            ("identity", taken.identity),
            ("timeout_ms", str(taken.timeout_ms)),
            ("asked_ms", str(self._timeout_ms)),
            ("adopted", _yes_or_no(taken.adopted)),
            ("kept", _yes_or_no(kept)),
            ("stoppable", _yes_or_no(taken.stoppable)),
        )
        self.rounds = taken.rounds
        self.feeds_slowly = taken.feeds_slowly
        self._taken = taken
        return taken

    def _keep_descriptor_or_disarm(self, taken: Taken) -> bool:
        """Store the descriptor for the next process, and return whether it was stored."""
        try:
            return taken.descriptor is not None and self._keep(taken.descriptor)
        except OSError as error:
            if not taken.stoppable:
                return False  # it must be fed in any case
            self._device.stop()
            self._device.release()
            why = f"its descriptor cannot be kept, so a restart of the daemon would reset the machine: {error}"
            raise EffectError("watchdog", why) from None

    def _disarm(self, taken: Taken) -> None:
        """Close the kept descriptor, then stop and release the device.

        If the process dies between the steps, the device either is already stopped or will reset the machine. The next process
        never gets the descriptor of a stopped device, which it could not tell from a running one (IPMI).
        """
        if taken.stoppable:
            self._forget()
        try:
            self._device.stop()
        except EffectError:
            if taken.stoppable and taken.descriptor is not None:
                with contextlib.suppress(OSError):
                    self._keep(taken.descriptor)
            raise
        self._taken = None
        self._device.release()


def _set_realtime_priority() -> None:
    with contextlib.suppress(OSError):  # ignore a denial: the event loop requests the same priority and logs it
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(PRIORITY))


def _yes_or_no(fact: bool) -> str:
    return "yes" if fact else "no"
