"""Reads and writes a shared device or file in cells of 4096 bytes, past the page cache, without ever waiting in this process.

A call to a device whose paths are dead can hang for hours, and SIGKILL does not end it. A thread in such a call would keep its
whole process from exiting, with the lock of the state directory, the sockets and the membership in corosync's group. So a
worker process (rawworker.py) makes every call, including open and close, and holds nothing else. A worker that does not answer
in time is killed and left behind.

A write that has failed or timed out may still land, at any later time. Callers must be safe against that.
"""

import asyncio
import contextlib
import mmap
import os
import re
import subprocess
import zlib
from collections.abc import Iterable
from typing import Literal, Protocol

from corolistener.errors import EffectError
from corolistener.host import kernel, rawworker, realtime, shares, workers
from corolistener.host.rawworker import CELL, NO_FILE, PROGRESS
from corolistener.host.workers import WORKERS_MOST

EMPTY = bytes(CELL)
CELLS_MOST = 2048
"""Only the first 8 MiB of a device can be reached."""
CHECKSUM = b"\0crc32="
DONE = re.compile(rb"([0-9]+) (-?[0-9]+)")

Access = Literal["read", "write", "exclusive", "shared"]
"""`exclusive` is `write`, but fails if the kernel has given the device or one of its partitions to another user. `shared` is
`write`, but accepts a file on any file system (`shares.why_unfit_for_heartbeat`)."""


def pad_to_cell(text: bytes) -> bytes:
    """Return a cell with this text. Raises ValueError if it does not fit."""
    if len(text) > CELL:
        raise ValueError(f"{len(text)} bytes do not fit into a cell")
    return text.ljust(CELL, b"\0")


def seal_cell(payload: bytes) -> bytes:
    """Return a cell with this payload and its checksum, which `strings` shows too. Raises ValueError if it does not fit.

    The payload must not begin with NUL, nor contain CHECKSUM.
    """
    return pad_to_cell(_with_checksum(payload))


def unseal_cell(cell: bytes) -> bytes | None:
    """Return the payload of a cell; None unless it is as `seal_cell` made it. The padding does not count, and may be
    missing."""
    payload = cell.partition(CHECKSUM)[0]
    return payload if cell.startswith(_with_checksum(payload)) else None


def _with_checksum(payload: bytes) -> bytes:
    return b"%s%s%08x" % (payload, CHECKSUM, zlib.crc32(payload))


class Image:
    """The cells that the last call of `RawDevice.write_then_read` has read. The next call overwrites them.

    - `size`: the number of cells of the device.
    - `file`: True for a regular file. `inode`: its number, if all machines see the same; else 0.
    """

    def __init__(self, memory: mmap.mmap, size: int, inode: int) -> None:
        self._memory = memory
        self.size = size
        self.file = inode != NO_FILE
        self.inode = max(inode, 0)

    def __getitem__(self, index: int) -> bytes:
        return self._memory[index * CELL : (index + 1) * CELL]

    def sealed_cell(self, index: int) -> bytes:
        """Return a cell for `unseal_cell`, without its padding, which is costly to touch; b'' if the cell begins with NUL."""
        start = index * CELL
        if not self._memory[start]:
            return b""
        found = self._memory.find(CHECKSUM, start, start + CELL - 8)
        return self[index] if found < 0 else self._memory[start : found + len(CHECKSUM) + 8]


class Cells(Protocol):
    """A way to the cells of a device or file. `RawDevice` describes it."""

    path: str
    limit_s: float | None

    async def write_then_read(
        self, writes: Iterable[tuple[int, bytes]] = (), reads: Iterable[range] = (), anew: bool = False
    ) -> Image: ...


class RawDevice:
    """A block device or a file, for one caller at a time. It is opened when it is used, and again after an error.

    - `limit_s`: how long one call to the device may take; None if the caller cancels the `write_then_read`.
    - `lock`: the start of the paths of the lock files that bound the number of workers; '' for no bound. Each device
      or mount has its own, so workers that hang on a former one do not keep its successor from being opened.
    - `first`: the cell of the device that has the index 0.
    """

    def __init__(self, path: str, access: Access, limit_s: float | None, lock: str = "", first: int = 0) -> None:
        self.path = path
        self.access = access
        self.limit_s = limit_s
        self._lock = lock
        self._first = first
        self._worker: _Worker | None = None
        self._left: list[subprocess.Popen[bytes]] = []

    async def write_then_read(
        self, writes: Iterable[tuple[int, bytes]] = (), reads: Iterable[range] = (), anew: bool = False
    ) -> Image:
        """Write cells, given as (index, content), and then read ranges of cells. Raises EffectError.

        Each write is on stable storage and was read back before the next one begins. Nothing follows a failed write.
        `anew` first opens the name again if it leads elsewhere now. Use it for the read that shows whose device this is.
        """
        try:
            worker = self._worker = self._worker or self._start_worker()
            answer = await worker.run_request(writes, reads, anew, self.limit_s)
        except TimeoutError:
            self.close()
            raise EffectError(self.path, f"no answer within {self.limit_s:g} s") from None
        except OSError as error:
            self.close()
            raise EffectError(self.path, f"the worker process failed: {error.strerror or error}") from None
        except asyncio.CancelledError:
            self.close()
            raise
        if not (numbers := DONE.fullmatch(answer)):
            raise EffectError(self.path, answer.decode(errors="replace"))
        return Image(worker.memory, int(numbers[1]), int(numbers[2]))

    def close(self) -> None:
        """Kill the worker, and do not wait for it. The device can be used again."""
        if self._worker is not None:
            self._worker.process.kill()
            self._worker.socket.close()
            self._left.append(self._worker.process)
            self._worker = None

    def _start_worker(self) -> "_Worker":
        self._left = [each for each in self._left if each.poll() is None]
        with workers.acquire_worker_slot(self._lock and f"{self._lock}.{shares.device_or_mount_id(self.path)}") as lock:
            if lock is None:
                raise EffectError(self.path, f"no answer: {WORKERS_MOST} earlier calls still wait for the device")
            return _Worker(self.path, self.access, lock, self._first)


class _Worker:
    """A worker process, and the memory that it shares with us. A worker that was left behind keeps its memory to itself."""

    def __init__(self, path: str, access: Access, lock: tuple[int, ...], first: int) -> None:
        with contextlib.ExitStack() as stack:
            shared = stack.enter_context(open(kernel.create_memory_file("cells"), "rb")).fileno()
            os.ftruncate(shared, CELLS_MOST * CELL)
            self.memory = mmap.mmap(shared, 0)
            self.socket, self.process = workers.spawn(
                [rawworker.__file__, path, access, str(shared), str(first)], (shared, *lock)
            )
        with contextlib.suppress(OSError):  # a heartbeat must be on time while VMs keep every processor busy
            os.sched_setscheduler(self.process.pid, os.SCHED_RR, os.sched_param(realtime.PRIORITY))

    async def run_request(
        self, writes: Iterable[tuple[int, bytes]], reads: Iterable[range], anew: bool, limit_s: float | None
    ) -> bytes:
        """Return the worker's answer. Raises OSError, or TimeoutError if one of its calls takes longer than `limit_s`."""
        steps = [b"n 0 0"] if anew else []
        for index, content in writes:
            self.memory[index * CELL : (index + 1) * CELL] = content
            steps.append(b"w %d 1" % index)
        steps += [b"r %d %d" % (each.start, len(each)) for each in reads if each]
        self.socket.send(b",".join(steps) or b"r 0 0")
        while True:
            async with asyncio.timeout(limit_s):
                answer = await asyncio.get_running_loop().sock_recv(self.socket, CELL)
            if not answer:
                raise OSError("it has ended")
            if answer != PROGRESS:
                return answer
