"""Watches the counters of the lab's guest where the storage keeps them, past every cache of a node."""

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from lab.guest import COUNTS, MAGIC, Counts
from lab.machine import LabError

EVERY_S = 0.005  # the guest overwrites a late write within 125 ms


class Write(NamedTuple):
    """New counters on the storage, and when they were seen (`time.time`)."""

    at: float
    counts: Counts


def sector_of(disk: Path) -> Callable[[], bytes]:
    """Return a function that reads the counters from a server's disk, which must hold exactly one image."""
    content = disk.read_bytes()
    if (images := content.count(MAGIC)) != 1:
        raise LabError(f"{disk} holds {images} images")
    offset = content.index(MAGIC)

    def read() -> bytes:
        with disk.open("rb", buffering=0) as file:
            return os.pread(file.fileno(), COUNTS.size, offset)

    return read


class Witness:
    """Records every change of the counters. They only rise, unless two instances run or an old write lands late."""

    def __init__(self, read: Callable[[], bytes]) -> None:
        self._read = read
        self.writes = [self._look()]
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def _look(self) -> Write:
        _, starts, count = COUNTS.unpack(self._read())
        return Write(time.time(), Counts(starts, count))

    def _watch(self) -> None:
        while not self._stopped.wait(EVERY_S):
            if (write := self._look()).counts != self.writes[-1].counts:
                self.writes.append(write)

    def stop(self) -> None:
        """Stop watching."""
        self._stopped.set()
        self._thread.join(5)  # a read from a server that is away does not end

    def forget(self) -> None:
        """Keep only the last write."""
        del self.writes[:-1]

    @property
    def counts(self) -> Counts:
        """Return the counters that the storage has now."""
        return self.writes[-1].counts

    def assert_no_step_back(self) -> None:
        """Raise AssertionError if a write has ever replaced a newer one."""
        assert self._thread.is_alive(), "the witness cannot read the storage"
        steps = zip(self.writes, self.writes[1:], strict=False)
        back = [(old.counts, new.counts) for old, new in steps if new.counts < old.counts]
        assert not back, f"an old write has landed: {back[:5]}"
