"""Finds and overwrites the unreadable sectors of a volume, below DRBD. An error here detaches nothing.

All functions block, and raise OSError.
"""

import errno
import mmap
import os
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from threading import Event

from corolistener.core.model.mirrors import SECTOR, Sectors
from corolistener.effects.mirror.progress import Progress
from corolistener.host import files

CHUNK = 1 << 20
"""The requests of running guests wait behind at most this many bytes."""
PARTS = 16
"""A read that fails is repeated in this many parts. A disk may take seconds for each failure."""
UNREADABLE_MOST = 128
"""The search ends after this many of the disk's sectors, because each failure also stalls the guests."""
MEDIUM_ERRORS = (errno.EIO, errno.ENODATA, errno.EILSEQ, errno.ETIMEDOUT, errno.EREMOTEIO)


def find_unreadable_sectors(path: Path, sector: int, progress: Progress, stop: Event) -> Sectors:
    """Return the first unreadable sectors. `sector`: the disk's logical sector size."""
    with files.add_path_to_errors(path), files.open_descriptor(path, os.O_RDONLY | os.O_DIRECT) as descriptor:
        offsets = list(islice(_scan_for_bad_offsets(descriptor, sector, progress, stop), UNREADABLE_MOST))
    return _merge_into_sector_runs(offsets, sector)


def zero_unreadable_sectors(path: Path, sector: int, sectors: Sectors) -> int:
    """Write zeros to those of these sectors that are still unreadable. Return how many bytes that were."""
    written = 0
    with files.add_path_to_errors(path), files.open_descriptor(path, os.O_RDWR | os.O_DIRECT) as descriptor:
        for first, count in sectors:
            still = list(_bad_offsets(descriptor, first * SECTOR, count * SECTOR, sector))
            # a disk cannot rewrite a part of a bad physical sector
            for start, length in _merge_into_sector_runs(still, sector):
                written += os.pwritev(descriptor, [mmap.mmap(-1, length * SECTOR)], start * SECTOR)
        os.fsync(descriptor)
    return written


def _scan_for_bad_offsets(descriptor: int, sector: int, progress: Progress, stop: Event) -> Iterator[int]:
    end = os.lseek(descriptor, 0, os.SEEK_END)
    for offset in range(0, end, CHUNK):
        if stop.is_set():
            raise OSError(errno.ECANCELED, "a later step has ended the reading")
        progress.record_bytes_left(end - offset, time.monotonic())
        yield from _bad_offsets(descriptor, offset, min(CHUNK, end - offset), sector)


def _bad_offsets(descriptor: int, offset: int, length: int, sector: int) -> Iterator[int]:
    if _is_readable(descriptor, offset, length):
        return
    if length == sector:
        yield offset
        return
    part = max(1, length // sector // PARTS) * sector
    for start in range(offset, offset + length, part):
        yield from _bad_offsets(descriptor, start, min(part, offset + length - start), sector)


def _is_readable(descriptor: int, offset: int, length: int) -> bool:
    try:
        return os.preadv(descriptor, [mmap.mmap(-1, length)], offset) == length  # O_DIRECT needs aligned memory
    except OSError as error:
        if error.errno in MEDIUM_ERRORS:
            return False
        raise


def _merge_into_sector_runs(offsets: list[int], sector: int) -> Sectors:
    runs = list[tuple[int, int]]()
    count = sector // SECTOR
    for first in (each // SECTOR for each in offsets):
        if runs and sum(runs[-1]) == first:
            runs[-1] = (runs[-1][0], runs[-1][1] + count)
        else:
            runs.append((first, count))
    return tuple(runs)
