"""Tests the disks of disconnected copies, to which DRBD makes no request (safety rule 52, point 11)."""

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import Callable, Set
from functools import partial

from corolistener.effects.mirror import idle_disk_worker, names
from corolistener.host import workers
from corolistener.host.threads import detached, started

EVERY_S = 1.0
SILENCE_S = 5.0
"""A dying disk may take a minute to report an error."""


class IdleDisks:
    """`failing`: the mirrors whose last test has failed, or is overdue. `changed` is called when that changes."""

    def __init__(self, group: str, changed: Callable[[], None]) -> None:
        self.failing: Set[str] = set()
        self._group = group
        self._changed = changed
        self._idle: Set[str] = set()
        self._needed = asyncio.Event()
        self._asked_at: dict[str, float] = {}

    def follow(self, idle: Set[str]) -> None:
        """Test the mirrors of these names until the next call."""
        self._idle = idle
        self.failing &= idle
        if idle:
            self._needed.set()
        else:
            self._needed.clear()

    async def keep_testing(self) -> None:
        while True:
            await self._needed.wait()
            try:
                with contextlib.suppress(OSError):  # without a worker, no disk counts as failing
                    await self._use_worker()
            finally:
                self._asked_at.clear()
                self._set_failing(set())
            await asyncio.sleep(EVERY_S)

    async def _use_worker(self) -> None:
        """The worker stays while a read hangs, so each mirror has at most one in flight."""
        line, worker = await detached(partial(workers.spawn, [idle_disk_worker.__file__], ()))
        started(worker.wait)
        with line:
            while self._idle or self._asked_at:
                await self._ask(line)
                await self._listen(line)
                overdue = {name for name, at in self._asked_at.items() if time.monotonic() >= at + SILENCE_S}
                self._set_failing(self.failing | overdue)

    async def _ask(self, line: socket.socket) -> None:
        """Both volumes must fail, because one may only have a bad sector."""
        for name in self._idle - self._asked_at.keys():
            paths = [names.meta_path(self._group, name), names.volume_path(self._group, name)]
            await asyncio.get_running_loop().sock_sendall(line, json.dumps([name, paths]).encode())
            self._asked_at[name] = time.monotonic()

    async def _listen(self, line: socket.socket) -> None:
        """Take answers for EVERY_S. A timeout around `sock_recv` could drop one, and its disk would count as failing."""
        loop = asyncio.get_running_loop()
        loop.add_reader(line, self._hear, line)
        try:
            await asyncio.sleep(EVERY_S)
        finally:
            has_worker = loop.remove_reader(line)
        if not has_worker:
            raise ConnectionResetError

    def _hear(self, line: socket.socket) -> None:
        try:
            name, works = json.loads(line.recv(idle_disk_worker.MESSAGE_MOST))
        except (OSError, ValueError):  # the worker has ended
            asyncio.get_running_loop().remove_reader(line)
            return
        del self._asked_at[name]
        self._set_failing(self.failing - {name} if works else self.failing | {name})

    def _set_failing(self, failing: Set[str]) -> None:
        before = self.failing
        self.failing = failing & self._idle
        if self.failing != before:
            self._changed()
