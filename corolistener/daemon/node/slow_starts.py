"""Tells a slow start from one that hangs, by what its QEMU process reads and computes. engine/lanes asks at its timeout."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from corolistener.core.protocol.actions import StartVm, TicketedAction
from corolistener.core.protocol.events import Outcome
from corolistener.effects.vm.drivers import leftovers
from corolistener.host.threads import run_in_thread
from corolistener.ids import Ticket

EVERY_S = 5.0
STILL_S = 100.0
"""A start ends after this time without progress. An NFS server may hold an `open` back for its lease, usually 90 s."""
MOST_S = 1800.0
"""A start ends after this time in any case, because a process can be busy without getting anywhere."""
MOVED_BYTES = 512
BUSY_S = 0.25
"""What a process must transfer or compute in one interval. The timers of an idle process stay below that."""
TRANSFERS = ("rchar", "wchar", "read_bytes", "write_bytes")


class Work(NamedTuple):
    """What a process has done so far."""

    pid: int
    moved_bytes: int
    busy_s: float

    def has_progressed_since(self, before: "Work | None") -> bool:
        """Return whether the process has made progress since `before`."""
        if before is None or before.pid != self.pid:
            return True
        return self.moved_bytes >= before.moved_bytes + MOVED_BYTES or self.busy_s >= before.busy_s + BUSY_S


def read_qemu_work(uuid: str) -> Work | None:
    """Return the work of the VM's QEMU process, or None if it has no process. Blocks, but not on a storage."""
    if (pid := leftovers.qemu_pids_by_uuid().get(uuid)) is None:
        return None
    try:
        counters = dict(line.split(": ") for line in (leftovers.PROC / f"{pid}/io").read_text().splitlines())
        user, system = (leftovers.PROC / f"{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[11:13]
    except OSError:
        return None
    return Work(pid, sum(int(counters[key]) for key in TRANSFERS), (int(user) + int(system)) / os.sysconf("SC_CLK_TCK"))


class SlowStarts:
    """Follows the starts in flight. `told` receives log entries."""

    def __init__(self, told: Callable[[str, Mapping[str, object]], None]) -> None:
        self._told = told
        self._ends_at: dict[Ticket, float] = {}
        self._logged: set[Ticket] = set()

    def should_extend_timeout(self, action: TicketedAction) -> bool:
        """Return whether this action is a start that deserves more time."""
        if not isinstance(action, StartVm) or asyncio.get_running_loop().time() >= self._ends_at.get(action.ticket, 0):
            return False
        if action.ticket not in self._logged:
            self._logged.add(action.ticket)
            self._told("vm-start-slow", {"vm": action.vm.name})
        return True

    def with_progress_tracking(self, perform: Callable[[Any], Awaitable[Outcome]]) -> Callable[[Any], Awaitable[Outcome]]:
        """Wrap the effect of the lanes `vm:NAME`."""

        async def perform_and_track(action: TicketedAction) -> Outcome:
            if not isinstance(action, StartVm):
                return await perform(action)
            following = asyncio.create_task(self._track_progress(action))
            try:
                return await perform(action)
            finally:
                following.cancel()
                self._ends_at.pop(action.ticket, None)
                self._logged.discard(action.ticket)

        return perform_and_track

    async def _track_progress(self, action: StartVm) -> None:
        """Move the start's deadline whenever its process has made progress. Runs until cancelled."""
        clock = asyncio.get_running_loop().time
        before = None
        latest = clock() + MOST_S
        self._ends_at[action.ticket] = clock() + STILL_S
        while True:
            await asyncio.sleep(EVERY_S)
            if (work := await run_in_thread(partial(read_qemu_work, action.vm.uuid))) is not None:
                if work.has_progressed_since(before):
                    self._ends_at[action.ticket] = min(clock() + STILL_S, latest)
                before = work
