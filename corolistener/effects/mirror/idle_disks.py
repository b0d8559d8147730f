"""Tests the disks of disconnected copies, to which DRBD makes no request (safety rule 52, point 11).

A thaw acknowledges the waiting writes even on a dead disk. So while a disk fails this test, its host does not ask for the row,
gets no VM, and does not thaw. The test detaches nothing: the disk may work again in seconds, and a detached disk cannot return
under the waiting guest.

A bad disk still becomes the only copy that counts if it fails only its writes, if no test has shown its failure yet, or by a
recovery. Nothing is tested if the worker cannot start, as when the host's system is on that disk.
"""

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import Callable, Set
from functools import partial

from corolistener.effects.mirror import idle_disk_worker, names, run_files
from corolistener.host import workers
from corolistener.host.threads import run_in_thread, start_thread

EVERY_S = 1.0
SILENCE_S = 5.0
"""A dying disk may take a minute to report an error."""


class IdleDisks:
    """`changed` is called when a verdict changes.

    A bad verdict lasts until a read succeeds, or the disk is detached. It outlasts a brief meeting, the worker and the daemon,
    because the host would get the row before the next test ends.
    """

    def __init__(self, group: str, changed: Callable[[], None]) -> None:
        self._group = group
        self._changed = changed
        self._attached: Set[str] = set()
        self._idle: Set[str] = set()
        self._bad: Set[str] = set()
        self._needed = asyncio.Event()
        self._asked_at: dict[str, float] = {}

    @property
    def failing(self) -> Set[str]:
        """The idle mirrors whose last test has failed, or is overdue."""
        return self._bad & self._idle

    def set_mirrors_to_test(self, idle: Set[str], attached: Set[str]) -> None:
        """Test the idle mirrors until the next call. `attached` are the mirrors that have a disk here."""
        inherited = set(filter(run_files.is_failing, attached - self._attached))
        self._idle = idle
        self._attached = attached
        self._set_failing_disks(self._bad | inherited)
        if idle or self._bad:
            self._needed.set()
        else:
            self._needed.clear()

    async def keep_testing(self) -> None:
        while True:
            await self._needed.wait()
            try:
                with contextlib.suppress(OSError):  # without a worker, no verdict changes
                    await self._test_with_new_worker()
            finally:
                self._asked_at.clear()
            await asyncio.sleep(EVERY_S)

    async def _test_with_new_worker(self) -> None:
        """Start a worker, and run tests until no mirror needs one. The worker stays while a read hangs, so each mirror has at
        most one in flight."""
        line, worker = await run_in_thread(partial(workers.spawn, [idle_disk_worker.__file__], ()))
        start_thread(worker.wait)
        with line:
            while self._idle or self._bad or self._asked_at:
                await self._send_test_requests(line)
                await self._collect_answers(line)
                overdue = {name for name, at in self._asked_at.items() if time.monotonic() >= at + SILENCE_S}
                self._set_failing_disks(self._bad | overdue)

    async def _send_test_requests(self, line: socket.socket) -> None:
        """Ask the worker to read each idle or bad mirror that has no request in flight. Both volumes must fail, because one may
        only have a bad sector."""
        for name in (self._idle | self._bad) - self._asked_at.keys():
            paths = [names.meta_path(self._group, name), names.volume_path(self._group, name)]
            await asyncio.get_running_loop().sock_sendall(line, json.dumps([name, paths]).encode())
            self._asked_at[name] = time.monotonic()

    async def _collect_answers(self, line: socket.socket) -> None:
        """Take answers for EVERY_S. A timeout around `sock_recv` could drop one, and its disk would count as failing."""
        loop = asyncio.get_running_loop()
        loop.add_reader(line, self._on_worker_answer, line)
        try:
            await asyncio.sleep(EVERY_S)
        finally:
            has_worker = loop.remove_reader(line)
        if not has_worker:
            raise ConnectionResetError

    def _on_worker_answer(self, line: socket.socket) -> None:
        try:
            name, works = json.loads(line.recv(idle_disk_worker.MESSAGE_MOST))
        except (OSError, ValueError):  # the worker has ended
            asyncio.get_running_loop().remove_reader(line)
            return
        del self._asked_at[name]
        self._set_failing_disks(self._bad - {name} if works else self._bad | {name})

    def _set_failing_disks(self, bad: Set[str]) -> None:
        before = self._bad
        self._bad = bad & self._attached
        for name in before ^ self._bad:
            with contextlib.suppress(OSError):  # this process still knows the verdict
                run_files.set_failing(name, name in self._bad)
            self._changed()
