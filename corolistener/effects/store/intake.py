"""Buffers events in shared memory until they are in a database, so that they survive a crash of the daemon.

The memory is a mapped file in the run directory (tmpfs), so writing needs no system call and never waits for a disk. Each event
is one line of JSON, and all other bytes are 0. After a crash, the next daemon process writes the remaining lines to the
database.
"""

import fcntl
import json
import mmap
import os
import re
from dataclasses import asdict
from pathlib import Path
from typing import NamedTuple

import msgspec

from corolistener.effects.store.record import Record
from corolistener.host import files, kernel

SIZE = 4 << 20
"""Size of the file in bytes, enough for 10,000 events of 400 bytes. A daemon that logs little uses only the first pages."""
CHUNK = 1 << 16
LINE = re.compile(rb"[^\0\n]+\n?|\n")
NOWHERE = slice(0, 0)


class Queued(NamedTuple):
    """A queued event, identified by `process` and `number`.

    `born_ns` is the monotonic start time of the process that logged the event. Sorting by this field puts the events of older
    processes first.
    """

    born_ns: int
    process: str
    number: int
    record: Record


class Intake:
    """The memory-mapped file at `path`, which buffers events until they are stored.

    `left` lists the events that earlier processes left in the file, with their byte ranges, oldest first.

    The constructor raises OSError on failure. It rejects a file that is not on tmpfs (EINVAL), because writing to a disk-backed
    mapping could block the event loop. Only one thread at a time may call `append_event`. A concurrent call of `erase_event` is
    safe.
    """

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        with files.add_path_to_errors(path), files.open_descriptor(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW) as descriptor:
            fcntl.fcntl(descriptor, kernel.F_GET_SEALS)  # fails unless the file is on tmpfs
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)  # the lock lasts as long as the mapping
            os.posix_fallocate(descriptor, 0, SIZE)  # reserve space now: a later write to a full tmpfs would cause SIGBUS
            self._memory = mmap.mmap(descriptor, SIZE)
        self.left: list[tuple[Queued, slice]] = []
        self._last = NOWHERE
        used = max((at + CHUNK for at in range(0, SIZE, CHUNK) if self._memory[at : at + CHUNK] != bytes(CHUNK)), default=0)
        for line in LINE.finditer(self._memory, 0, used):
            place = slice(*line.span())
            try:
                self.left.append((msgspec.convert(json.loads(line[0]), Queued), place))
                self._last = place
            except (ValueError, msgspec.ValidationError):  # the earlier process was killed while writing this line
                self.erase_event(place)
        self.left.sort(key=lambda each: each[0][:3])
        self._memory.madvise(mmap.MADV_DONTNEED)

    def append_event(self, event: Queued) -> slice:
        """Write an event to the file and return its byte range, or NOWHERE if the file is full."""
        line = json.dumps(event, default=asdict).encode() + b"\n"
        for start in (self._last.stop if self._memory[self._last.start] else 0, 0):
            place = slice(start, start + len(line))
            if self._memory[place] == bytes(len(line)):
                self._memory[place] = line
                self._last = place
                return place
        return NOWHERE

    def erase_event(self, place: slice) -> None:
        """Erase an event that has been stored in a database."""
        self._memory[place] = bytes(place.stop - place.start)
