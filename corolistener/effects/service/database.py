"""Tells the core about this node's PostgreSQL server: its state every few seconds, and data that the hook has replaced."""

import asyncio
import contextlib
import json
import os
import re
from collections.abc import Callable, Sequence

from corolistener.core.model import databases
from corolistener.core.model.databases import Server
from corolistener.core.protocol.events import DatabaseSeen, DataReplaced
from corolistener.effects.service.service import STATUS_S, Service
from corolistener.host import kernel
from corolistener.host.programs import Programs

EVERY_S = 5.0
REPORT_MOST = 64 * 1024
DISCARDED = re.compile(r"discarded transactions=(\w+) bytes=(\w+)")
KEPT = re.compile(r"kept transactions=\w+ path=(.+)")


class DatabaseReports:
    """Runs the hook's `status` periodically, and after each of its other verbs."""

    def __init__(self, service: Service, observe: Callable[[DatabaseSeen | DataReplaced], None]) -> None:
        self._service = service
        self._observe = observe
        self._running = Programs()
        self._due = asyncio.Event()
        service.database_ended = self._on_database_hook_ended

    def _on_database_hook_ended(self, lines: Sequence[str]) -> None:
        lost = next(filter(None, map(DISCARDED.fullmatch, lines)), None)
        kept = next(filter(None, map(KEPT.fullmatch, lines)), None)
        if lost or kept:
            count, size = (int(each) if each.isdecimal() else None for each in (lost.groups() if lost else ("0", "0")))
            self._observe(DataReplaced(count, size, kept[1] if kept else ""))
        self.request_report()

    def request_report(self) -> None:
        """Report as soon as possible."""
        self._due.set()

    async def report_forever(self) -> None:
        """Report until cancelled."""
        while True:
            self._due.clear()
            if self._service.database and (report := await self._fetch_report_from_hook()):
                self._observe(DatabaseSeen(report))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EVERY_S):
                    await self._due.wait()

    async def _fetch_report_from_hook(self) -> str:
        """Return the hook's report; '' if it has none, like a hook of the administrator."""
        facts = self._service.database
        environment, stdin = self._service.hook_environment_and_stdin("status", {**facts, "report": 1})
        try:
            with os.fdopen(kernel.create_memory_file("report"), "rb") as output:
                async with asyncio.timeout(STATUS_S):
                    await self._running.run(
                        (facts["database_hook"], "status"), environment, stdin.encode(), stdout=output.fileno()
                    )
                output.seek(0)
                return json.dumps(json.loads(output.read(REPORT_MOST))["server"])
        except TimeoutError:
            return databases.dumps(Server(state=databases.SILENT, why=f"the hook has not answered for {STATUS_S:.0f} s"))
        except (OSError, ValueError, KeyError, TypeError):
            return ""
