"""Checks again and again whether the service and the database of the master work, and reports each change to the core.

A hook is polled. If the main process is known (a systemd unit, PostgreSQL), its end triggers the next check at once.
The database's hook costs a tenth of a second of processor time, so it runs less often while the server greets new clients.

A unit has failed if its main process ends, if it is no longer active, or if systemd has restarted it. The database has failed
if its server ends, or does not answer a query within 2 s. A custom database hook reports a failure with any status but 0 and 2.
"""

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from corolistener.core.protocol.events import DutyChecked
from corolistener.effects.service.probes import unit_properties_from_bus
from corolistener.effects.service.service import NOT_RUNNING, RUNNING, STATUS_S, Service
from corolistener.errors import EffectError
from corolistener.host import kernel
from corolistener.host.programs import Programs
from corolistener.host.threads import ThreadLimit, run_in_thread

USAGE = 2
"""The exit status of a hook that does not know a verb."""
UNKNOWN_S = 5.0
"""The least pause after a check without a result, so that hooks that hang do not pile up."""
SOON_S = 0.05
SOON_TIMES = 5
"""The checks that follow the end of a main process, because systemd may learn of the end later than this daemon."""
GREETINGS = 10
GREETING_S = 0.2
"""How many greetings, each after half an interval, replace the database's hook; and how long a greeting may take."""
SSL_REQUEST = struct.pack("!II", 8, 80877103)
"""A message to which PostgreSQL replies with one byte, before any login and without a log entry."""
PROPERTIES = "ActiveState,SubState,Result,MainPID,NRestarts"


class Seen(NamedTuple):
    """The result of one check (see `DutyChecked`).

    `pid`: the main process, or 0. `restarts`: systemd's own count, or ''. `socket`: the path of PostgreSQL's socket, or ''.
    """

    works: bool | None
    why: str = ""
    pid: int = 0
    restarts: str = ""
    socket: str = ""


def interpret_unit_properties(unit: str, said: Mapping[str, str], restarts: str = "") -> Seen:
    """Interpret the properties of a systemd unit. `restarts` is systemd's count of restarts at the previous check.

    A restart by systemd (Restart=) is a failure too. Otherwise a unit that crashes again and again would never move.
    """
    state = said.get("ActiveState")
    result = said.get("Result", "success")
    count = said.get("NRestarts", "")
    if state is None:
        return Seen(None, f"systemctl does not show the state of {unit}")
    if (
        state in ("failed", "inactive")
        or said.get("SubState") == "auto-restart"
        or (state == "deactivating" and result != "success")
    ):
        return Seen(False, f"unit {unit} has " + ("stopped" if result == "success" else f"failed ({result})"))
    if restarts and count not in (restarts, "0"):
        return Seen(False, f"unit {unit} has ended, and systemd has restarted it")
    return Seen(True, pid=int(pid) if (pid := said.get("MainPID", "")).isdecimal() else 0, restarts=count)


class Checks:
    """Runs one task for each duty that `wanted` lists. `every_s` is the pause between two checks."""

    def __init__(self, service: Service, wanted: Callable[[], dict[str, int]], observe: Callable[[DutyChecked], None]) -> None:
        self._service = service
        self._wanted = wanted
        self._observe = observe
        self.every_s = 1.0
        self._tasks: dict[tuple[str, int], asyncio.Task[None]] = {}
        self._running = Programs()
        self._pid_reads = ThreadLimit(1)

    def start_and_cancel_tasks(self) -> None:
        """Begin and end the checks as the core requires. Call this after each step of the core."""
        wanted = self._wanted().items()
        for key in self._tasks.keys() - wanted:
            self._tasks.pop(key).cancel()
        for key in wanted - self._tasks.keys():
            self._tasks[key] = asyncio.get_running_loop().create_task(self._check_duty_forever(*key))

    def close(self) -> None:
        """End all checks for good."""
        self._wanted = dict
        self.start_and_cancel_tasks()

    async def _check_duty_forever(self, duty: str, run: int) -> None:
        seen = Seen(None)
        told = None
        soon = 0
        while True:
            try:
                seen = await (self._check_database() if duty == "database" else self._check_service(seen))
            except (EffectError, OSError) as error:
                seen = Seen(None, error.why if isinstance(error, EffectError) else f"the check cannot run: {error.strerror}")
            if (event := DutyChecked(duty, run, seen.works, seen.why)) != told:
                self._observe(told := event)
            pause_s = max(self.every_s, UNKNOWN_S) if seen.works is None else self.every_s
            if soon and seen.works:
                soon -= 1
                await asyncio.sleep(SOON_S)
            elif seen.socket:
                for _ in range(GREETINGS):
                    if await _wait_for_exit(seen.pid, pause_s / 2) or not await _postgresql_responds(seen.socket):
                        break
            else:
                soon = SOON_TIMES * await _wait_for_exit(seen.pid, pause_s)

    async def _check_service(self, before: Seen) -> Seen:
        if unit := self._service.unit:
            return interpret_unit_properties(unit, await self._read_unit_properties(unit), before.restarts)
        code, why = await self._service.run_health_check(database=False)
        return Seen(True) if code == RUNNING else Seen(False if code == NOT_RUNNING else None, why)

    async def _check_database(self) -> Seen:
        code, why = await self._service.run_health_check(database=True)
        if code != RUNNING:
            return Seen(None if code == USAGE or code < 0 else False, why)
        with contextlib.suppress(OSError, ValueError, TimeoutError):
            reading = self._pid_reads.run_in_thread(Path(self._service.data, "postmaster.pid").read_bytes)
            text = await asyncio.wait_for(reading, self.every_s)
            pid, _, _, port, directory, *_ = map(str.strip, os.fsdecode(text).splitlines())
            return Seen(True, pid=int(pid), socket=f"{directory}/.s.PGSQL.{port}" if directory.startswith("/") else "")
        return Seen(True)

    async def _read_unit_properties(self, unit: str) -> dict[str, str]:
        if said := await run_in_thread(lambda: unit_properties_from_bus(unit, PROPERTIES.split(","))):
            return said
        with os.fdopen(kernel.create_memory_file("unit"), "rb") as output:
            try:
                async with asyncio.timeout(STATUS_S):
                    words = ("systemctl", "show", f"--property={PROPERTIES}", "--", unit)
                    await self._running.run(words, {}, b"", stdout=output.fileno())
            except TimeoutError:
                raise EffectError("status", f"systemd: no answer for {STATUS_S:.0f} s") from None
            output.seek(0)
            lines = output.read().decode(errors="replace").splitlines()
        return dict(line.partition("=")[::2] for line in lines)


async def _postgresql_responds(path: str) -> bool:
    """Return whether the PostgreSQL server at this socket starts a process for a new client."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as line:
        async with asyncio.timeout(GREETING_S):
            await loop.sock_connect(line, path)
            await loop.sock_sendall(line, SSL_REQUEST)
            return await loop.sock_recv(line, 1) == b"N"
    return False


async def _wait_for_exit(pid: int, within_s: float) -> bool:
    """Wait until the process ends, but at most `within_s`. Return whether it has ended. Without a process, just wait."""
    try:
        process = kernel.Process(pid)
    except (OSError, OverflowError):
        await asyncio.sleep(within_s)
        return False
    ended = asyncio.Event()
    with process, contextlib.suppress(TimeoutError):
        process.call_on_exit(asyncio.get_running_loop(), ended.set)
        async with asyncio.timeout(within_s):
            await ended.wait()
    return ended.is_set()
