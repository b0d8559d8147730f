"""The daemon's side of the keeper: writes deadline and permit, makes sure that a keeper runs, and reports what it did."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Awaitable, Callable
from typing import Any

from corolistener.core.model.hold.records import HoldReport, Permit
from corolistener.core.protocol.actions import StartService, TakeDatabase, TicketedAction
from corolistener.core.protocol.events import Event, KeeperActed, KeeperSeen, Outcome
from corolistener.effects.keeper import files, hold_files, process
from corolistener.errors import EffectError
from corolistener.host import realtime
from corolistener.host.ticks import sleep_until_tick
from corolistener.ids import Instant

LOOK_S = 0.5
IDLE_S = 2.0
"""The interval of the looks at the keeper with a deadline or beats, and without."""
MISSES_MOST = 4
"""The number of looks in which a new keeper must give its first sign of life."""
PROLONGING_S = 3
"""The longest wait for a later deadline before a restart. Without a quorum, the core never grants it."""

Perform = Callable[[Any], Awaitable[Outcome]]


class Keeper:
    """Connects the core with the keeper. If systemd runs no keeper, the daemon starts one, which outlives the daemon.

    `problem` is why the deadline would not be enforced; '' if it would.
    """

    def __init__(self, run: str, observe: Callable[[Event], None]) -> None:
        self._run = run
        self._observe = observe
        self.deadline = Instant(0)
        self.problem = self._unwritten = self._unstarted = ""
        self._permit: Permit | None = None
        self._unpermitted = ""
        self._misses = 0
        self._needed = asyncio.Event()
        self._report = files.read_number(run, files.REPORT)
        self._child: subprocess.Popen[bytes] | None = None

    def open(self) -> Instant | None:
        """Start a keeper if none runs. Return the deadline of the previous daemon process, as in `HoldingsFound`."""
        with contextlib.suppress(OSError):  # `set_permit` fails in the same way
            hold_files.remove_doubtful_permit(self._run)
        self._ensure_keeper_runs()
        found = files.read_number(self._run, files.DEADLINE)
        self.deadline = Instant(0 if found in (None, self._report) else found or 0)
        return None if found is None else self.deadline

    def restore_stored_drifts(self, state: str) -> None:
        """Pass on what the keeper of the last boot has stored in this directory. Call this before the first permit."""
        with contextlib.suppress(OSError):  # `set_permit` fails in the same way
            hold_files.restore_stored_drifts(self._run, state)

    def set_deadline(self, deadline: Instant) -> None:
        """Write the deadline. If that fails, the keeper enforces the previous deadline."""
        first = not self.deadline
        self.deadline = deadline
        self._needed.set()
        try:
            files.write_number(self._run, files.DEADLINE, deadline)
            self._unwritten = ""
        except OSError as error:
            self._unwritten = f"keeper: cannot write {self._run}/{files.DEADLINE}: {error.strerror}"
        if first and not self._is_keeper_alive():
            self._spawn_keeper()
        self._report_problem_if_changed()

    def set_permit(self, permit: Permit) -> None:
        """Write the permit. If that fails, remove the old permit, which silences the keeper. Raises OSError if it stays."""
        self._permit = permit
        try:
            hold_files.write_permit(self._run, permit)
            self._unpermitted = ""
        except OSError as error:
            hold_files.remove_permit(self._run)
            if permit.beat_ms:
                self._unpermitted = f"keeper: cannot write {self._run}/{hold_files.PERMIT}: {error.strerror}"
        self._report_problem_if_changed()

    def read_hold_report(self) -> HoldReport:
        return hold_files.read_report(self._run)

    def with_deadline_guard(self, perform: Perform) -> Perform:
        """Return an effect that starts nothing without a deadline. The core hears of a failed write only after this action."""

        async def perform_guarded(action: TicketedAction) -> Outcome:
            if self.problem and isinstance(action, StartService | TakeDatabase):
                raise EffectError(type(action).__name__, self.problem)
            return await perform(action)

        return perform_guarded

    def would_end_service_by(self, at: int) -> bool:
        """Return whether the keeper would end the service by this time."""
        return 0 < self.deadline <= at

    async def wait_for_later_deadline(self, beyond: int) -> None:
        """Wait until the deadline is later than `beyond`, but at most PROLONGING_S."""
        for _ in range(PROLONGING_S * 100):
            if self.would_end_service_by(beyond):
                await asyncio.sleep(0.01)

    async def supervise_forever(self) -> None:
        """Look at the keeper until cancelled."""
        while True:
            keeper_beats = self._permit is not None and self._permit.beat_ms > 0
            if self.deadline or self._misses or keeper_beats or await self._wait_for_new_deadline():
                await sleep_until_tick(LOOK_S)
            if self._unwritten:
                self.set_deadline(self.deadline)
            self._ensure_keeper_runs()
            if self._permit is not None and hold_files.read_permit(self._run) is None:
                self.set_permit(self._permit)
            if (report := files.read_number(self._run, files.REPORT)) not in (None, self._report):
                self._report = report
                self._observe(KeeperActed())

    async def _wait_for_new_deadline(self) -> bool:
        """Wait for a deadline, at most IDLE_S. Return whether one was set."""
        self._needed = asyncio.Event()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(IDLE_S):
                await self._needed.wait()
        return self._needed.is_set()

    def close(self) -> None:
        """Leave the keeper running."""
        if self._child is not None and self._child.poll() is None:
            self._child.returncode = 0  # otherwise Python warns of a child that still runs

    def _is_keeper_alive(self) -> bool:
        return files.is_keeper_alive(self._run, files.SUPERVISED) or files.is_keeper_alive(self._run, files.SPAWNED)

    def _ensure_keeper_runs(self) -> None:
        if self._child is not None and self._child.poll() is not None:
            self._child = None
        if self._is_keeper_alive():
            self._misses = 0
            self._unstarted = ""
        else:
            self._misses += 1
            self._spawn_keeper()
        self._report_problem_if_changed()

    def _spawn_keeper(self) -> None:
        """Start a keeper, unless a keeper that is starting or hangs has the lock."""
        try:
            os.makedirs(self._run, 0o755, exist_ok=True)
            if (descriptor := files.try_lock(self._run, files.SPAWNED)) is None:
                return
            with open(descriptor, "rb") as locked:
                words = process.keeper_command(self._run, os.getpid())
                environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
                self._child = subprocess.Popen(words, stdin=locked, cwd="/", env=environment, start_new_session=True)
        except OSError as error:
            self._unstarted = f"keeper: cannot be started: {error}"
            return
        realtime.try_set_priority(self._child.pid, realtime.PRIORITY)  # on a busy host, even the start of Python takes seconds

    def _report_problem_if_changed(self) -> None:
        silent = f"keeper: the process {process.NAME} hangs or keeps failing" if self._misses > MISSES_MOST else ""
        problem = self._unwritten or self._unpermitted or self._unstarted or silent
        if problem != self.problem:
            self.problem = problem
            self._observe(KeeperSeen(problem))
