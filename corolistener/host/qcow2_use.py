"""Measures how much of a device a qcow2 image takes. libvirt only knows the highest write since QEMU's start.

A read can hang with its disk, so this file also runs as a worker, and needs only the standard library.
"""

import array
import contextlib
import json
import mmap
import os
import socket
import struct
import sys
from typing import NamedTuple

MAGIC = b"QFI\xfb\0\0\0\3"
HEADER = struct.Struct(">8s12xIQ16xQI36xI")
"""The magic with the version, cluster_bits, size, refcount_table_offset, refcount_table_clusters and refcount_order."""
BLOCK = 4096
CLUSTER_BITS = range(12, 22)
REFCOUNT_ORDER = 4
"""Each count has 16 bits, which is QEMU's default."""
TABLE_MOST = 8 << 20
"""QEMU's limit for the table of reference counts."""


class Use(NamedTuple):
    """In bytes. `disk`: the size that the guest sees. `used`: the clusters of data, snapshots and metadata."""

    disk: int
    used: int


def measure_image(path: str) -> Use | None:
    """Return the use as of the guest's last flush, or None if there is no such image. Raises OSError.

    The reads pass the page cache, which does not see DRBD's writes.
    """
    device = os.open(path, os.O_RDONLY | os.O_DIRECT)
    try:
        return _measure_open_image(device)
    finally:
        os.close(device)


def _measure_open_image(device: int) -> Use | None:
    magic, bits, disk, table_at, table_clusters, order = HEADER.unpack_from(_read_aligned(device, 0, BLOCK))
    if magic != MAGIC or bits not in CLUSTER_BITS or order != REFCOUNT_ORDER:
        return None
    cluster = 1 << bits
    if not 0 < table_clusters * cluster <= TABLE_MOST:
        return None
    table = _read_aligned(device, table_at, table_clusters * cluster)
    used = 0
    for (block_at,) in struct.iter_unpack(">Q", table):
        if block_at:
            counts = array.array("H", _read_aligned(device, block_at, cluster))
            used += len(counts) - counts.count(0)
    return Use(disk, used * cluster)


def _read_aligned(device: int, start: int, length: int) -> bytes:
    """Read into a buffer that is aligned for O_DIRECT. Bytes after the device's end are zeros."""
    with mmap.mmap(-1, length) as aligned:
        os.preadv(device, [aligned], start)
        return aligned[:]


def _send_measurements(paths: list[str]) -> None:
    with socket.socket(fileno=0) as parent:
        for path in paths:
            with contextlib.suppress(OSError, OverflowError):
                if use := measure_image(path):
                    parent.send(json.dumps([path, *use]).encode())


if __name__ == "__main__":
    _send_measurements(sys.argv[1:])
