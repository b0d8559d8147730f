"""Runs the program `probe`. It is a process of its own, because a thread that hangs would keep the daemon from exiting."""

import asyncio
import contextlib
import itertools
import json
import socket
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field

from corolistener.effects.vm.devices import probe
from corolistener.effects.vm.devices.probe import Findings
from corolistener.host import workers


@dataclass(slots=True)
class Request:
    """One examination. `findings` has the newest answer, which came at `at`; it is None if nothing is known."""

    at: float
    findings: Findings | None = None
    done: asyncio.Event = field(default_factory=asyncio.Event)


class Examiner:
    """Starts the process when it is first needed. `lock` bounds the number of those that were left behind (host/workers)."""

    def __init__(self, lock: str) -> None:
        self._lock = lock
        self._process: tuple[socket.socket, subprocess.Popen[bytes]] | None = None
        self._requests: dict[int, Request] = {}
        self._numbers = itertools.count()

    def start_examination(self, arguments: Sequence[object], subject: str = probe.DEVICES) -> Request:
        """Begin an examination. If the process cannot take it now, the request is done, without findings."""
        loop = asyncio.get_running_loop()
        request = Request(loop.time())
        number = next(self._numbers)
        with contextlib.suppress(OSError):
            if (connection := self._ensure_probe_process()) is not None:
                connection.send(json.dumps([number, arguments, subject]).encode())
                self._requests[number] = request
        if number not in self._requests:
            request.done.set()
        return request

    def _ensure_probe_process(self) -> socket.socket | None:
        if self._process is None:
            with workers.acquire_worker_slot(self._lock) as lock:
                if lock is None:
                    return None
                self._process = workers.spawn([probe.__file__], lock)
            asyncio.get_running_loop().add_reader(self._process[0], self._on_probe_answer, self._process[0])
        return self._process[0]

    def _on_probe_answer(self, connection: socket.socket) -> None:
        try:
            number, last, findings = json.loads(connection.recv(1 << 18))
        except (OSError, ValueError):
            self.close()
            return
        request = self._requests[number]
        request.findings = findings
        request.at = asyncio.get_running_loop().time()
        if last:
            self._requests.pop(number).done.set()

    def close(self) -> None:
        """Kill the process, and do not wait for it."""
        if self._process is not None:
            (connection, process), self._process = self._process, None
            asyncio.get_running_loop().remove_reader(connection)
            process.kill()
            connection.close()
        while self._requests:
            _, request = self._requests.popitem()
            request.findings = None
            request.done.set()
