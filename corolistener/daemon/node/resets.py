"""Passes the watchdog's feeds on to the keeper, and reports the reset that has ended the last boot (effects/keeper/resets)."""

import contextlib

from corolistener.answers.status import LastReset
from corolistener.core.questions import Questions
from corolistener.daemon.process.log import Log
from corolistener.effects.fencing import watchdog_sysfs
from corolistener.effects.keeper import hold_files, resets
from corolistener.effects.keeper.hold_files import Feeding, Reset
from corolistener.host.threads import start_thread
from corolistener.ids import Instant

ASK_MS = 1000
"""After this time without a feed, and then at this interval, the core is asked for its reason."""


class Resets:
    """`run` and `state` are the daemon's directories."""

    def __init__(self, run: str, state: str, log: Log) -> None:
        self._run = run
        self._state = state
        self._log = log
        self._rounds = 1
        self._written = hold_files.read_feeding(run) or Feeding(0, 0, 1, state)
        self.last: LastReset | None = None

    def start(self, rounds: int) -> None:
        """Begin to load the last reset in a thread. Call this when the watchdog is open, so that its driver is loaded."""
        self._rounds = rounds
        start_thread(self.load_last_reset)

    def load_last_reset(self) -> None:
        """Set `last`. Only the first daemon of a boot logs the reset. Blocks."""
        reset = hold_files.read_last_reset(self._run) or self._detect_and_log_reset()
        if reset is not None:
            self.last = {"at": reset.at, "why": reset.why}

    def _detect_and_log_reset(self) -> Reset | None:
        reset = resets.read_earlier_boot_note(self._state)
        if reset is None and watchdog_sysfs.watchdog_ended_last_boot():
            reset = Reset("", "unknown")
        if reset is not None:
            self._log.say("watchdog-reset", at=reset.at, why=reset.why)
            with contextlib.suppress(OSError):  # the next daemon logs it again
                hold_files.write_last_reset(self._run, reset)
                resets.remove_note(self._state)
        return reset

    def on_step(self, core: Questions, now: Instant) -> None:
        """Record the watchdog's last feed, or why it starves, after a step of the core. This writes only to the run
        directory."""
        written = self._written
        timeout_ms = core.armed_ms
        fed_at = max(core.fed_at, written.fed_at)
        if timeout_ms and not written.timeout_ms:
            fed_at = now  # arming has fed the device
        if (fed_at, timeout_ms) != (written.fed_at, written.timeout_ms):
            self._write_feeding(Feeding(fed_at, timeout_ms, self._rounds, self._state))
        elif timeout_ms and now > max(fed_at, written.starves_at) + ASK_MS:
            self._write_feeding(written._replace(starves=core.why_starving(now), starves_at=now))

    def _write_feeding(self, feeding: Feeding) -> None:
        self._written = feeding
        with contextlib.suppress(OSError):  # only explanations depend on it
            hold_files.write_feeding(self._run, feeding)
