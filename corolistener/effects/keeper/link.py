"""The daemon's side of the keeper: writes the deadline, makes sure that a keeper runs, and reports what the keeper did."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Awaitable, Callable
from typing import Any

from corolistener.core.protocol.actions import StartService, TakeDatabase, TicketedAction
from corolistener.core.protocol.events import Event, KeeperActed, KeeperSeen, Outcome
from corolistener.effects.keeper import files, process
from corolistener.errors import EffectError
from corolistener.host import realtime
from corolistener.host.ticks import tick
from corolistener.ids import Instant

LOOK_S, IDLE_S = 0.5, 2.0
"""The interval of the looks at the keeper with a deadline, and without one."""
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
        self._run, self._observe = run, observe
        self.deadline = Instant(0)
        self.problem = self._unwritten = self._unstarted = ""
        self._misses = 0
        self._needed = asyncio.Event()
        self._report = files.read(run, files.REPORT)
        self._child: subprocess.Popen[bytes] | None = None

    def open(self) -> Instant | None:
        """Start a keeper if none runs. Return the deadline of the previous daemon process, as in `HoldingsFound`."""
        self._look()
        found = files.read(self._run, files.DEADLINE)
        self.deadline = Instant(0 if found in (None, self._report) else found or 0)
        return None if found is None else self.deadline

    def set(self, deadline: Instant) -> None:
        """Write the deadline. If that fails, the keeper enforces the previous deadline."""
        first, self.deadline = not self.deadline, deadline
        self._needed.set()
        try:
            files.write(self._run, files.DEADLINE, deadline)
            self._unwritten = ""
        except OSError as error:
            self._unwritten = f"keeper: cannot write {self._run}/{files.DEADLINE}: {error.strerror}"
        if first and not self._alive():
            self._spawn()
        self._tell()

    def guarding(self, perform: Perform) -> Perform:
        """Return an effect that starts nothing without a deadline. The core hears of a failed write only after this action."""

        async def guarded(action: TicketedAction) -> Outcome:
            if self.problem and isinstance(action, StartService | TakeDatabase):
                raise EffectError(type(action).__name__, self.problem)
            return await perform(action)

        return guarded

    def due_by(self, at: int) -> bool:
        """Return whether the keeper would end the service by this time."""
        return 0 < self.deadline <= at

    async def prolonged(self, beyond: int) -> None:
        """Wait until the deadline is later than `beyond`, but at most PROLONGING_S."""
        for _ in range(PROLONGING_S * 100):
            if self.due_by(beyond):
                await asyncio.sleep(0.01)

    async def watch(self) -> None:
        """Look at the keeper until cancelled."""
        while True:
            if self.deadline or self._misses or await self._needed_soon():
                await tick(LOOK_S)
            if self._unwritten:
                self.set(self.deadline)
            self._look()
            if (report := files.read(self._run, files.REPORT)) not in (None, self._report):
                self._report = report
                self._observe(KeeperActed())

    async def _needed_soon(self) -> bool:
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

    def _alive(self) -> bool:
        return files.alive(self._run, files.SUPERVISED) or files.alive(self._run, files.SPAWNED)

    def _look(self) -> None:
        if self._child is not None and self._child.poll() is not None:
            self._child = None
        if self._alive():
            self._misses, self._unstarted = 0, ""
        else:
            self._misses += 1
            self._spawn()
        self._tell()

    def _spawn(self) -> None:
        """Start a keeper, unless a keeper that is starting or hangs has the lock."""
        try:
            os.makedirs(self._run, 0o755, exist_ok=True)
            if (descriptor := files.lock(self._run, files.SPAWNED)) is None:
                return
            with open(descriptor, "rb") as locked:
                words = process.command(self._run, os.getpid())
                environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
                self._child = subprocess.Popen(words, stdin=locked, cwd="/", env=environment, start_new_session=True)
        except OSError as error:
            self._unstarted = f"keeper: cannot be started: {error}"
            return
        with contextlib.suppress(OSError):  # on a busy host, even the start of Python takes seconds
            os.sched_setscheduler(self._child.pid, os.SCHED_RR, os.sched_param(realtime.PRIORITY))

    def _tell(self) -> None:
        silent = f"keeper: the process {process.NAME} hangs or keeps failing" if self._misses > MISSES_MOST else ""
        problem = self._unwritten or self._unstarted or silent
        if problem != self.problem:
            self.problem = problem
            self._observe(KeeperSeen(problem))
