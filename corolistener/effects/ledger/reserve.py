"""Keeps room for the ledger on a disk that other programs may fill: a file whose blocks are given back when a write needs them.

The room is given back in steps, because a program that has filled the disk takes whatever the ledger does not use at once.

btrfs and ZFS may not honour the reserve.
"""

import contextlib
import os
from pathlib import Path

from corolistener.host import files

NAME = "ledger.reserve"
SIZE = 4 << 20
"""The least size of the reserve, in bytes. A larger ledger gets twice its own size: a whole write passes through the WAL."""
STEP = 256 << 10
SPARE = 2 << 20
"""The reserve grows only if this many bytes stay free, so that it does not fill the disk itself."""


class Reserve:
    """The reserve beside the file `ledger`. `in_use` is True from the first step that is given back until it is whole again."""

    def __init__(self, ledger: Path) -> None:
        self._ledger = ledger
        self._path = ledger.with_name(NAME)
        self.in_use = False

    def refill(self) -> None:
        """Bring the reserve to its size if the disk has room. Errors are ignored, because the ledger works without it."""
        with (
            contextlib.suppress(OSError),
            files.open_descriptor(self._path, os.O_WRONLY | os.O_NOFOLLOW | os.O_CREAT) as descriptor,
        ):
            size = max(SIZE, 2 * self._ledger.stat().st_size)
            missing = size - os.fstat(descriptor).st_size
            if missing > 0:
                disk = os.fstatvfs(descriptor)
                if disk.f_bfree * disk.f_frsize < missing + SPARE:
                    return
                os.posix_fallocate(descriptor, 0, size)
            self.in_use = False

    def free_one_step(self) -> bool:
        """Free one step. Return False if the reserve is used up, or cannot be changed."""
        with contextlib.suppress(OSError), files.open_descriptor(self._path, os.O_WRONLY | os.O_NOFOLLOW) as descriptor:
            if size := os.fstat(descriptor).st_size:
                os.ftruncate(descriptor, max(0, size - STEP))
                self.in_use = True
                return True
        return False
