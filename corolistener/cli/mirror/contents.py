"""Reads what qemu-img does not report. It takes any unknown file for a raw disk, and any missing byte for a zero.

All functions raise OSError.
"""

import os
import re
import struct
import zlib
from typing import BinaryIO

SECTOR = 512
HEAD = 64 << 10
PACKED = (
    (rb"\xfd7zXZ\x00", "xz", "unxz"),
    (rb"\x5d\x00\x00..\xff{8}", "lzma", "unlzma"),
    (rb"\x1f\x8b\x08", "gzip", "gunzip"),
    (rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18", "zstd", "unzstd"),
    (rb"BZh[1-9]1AY&SY", "bzip2", "bunzip2"),
    (rb"\x04\x22\x4d\x18|\x02\x21\x4c\x18", "lz4", "unlz4"),
    (rb"\x89LZO\x00", "lzop", "lzop -d"),
    (rb"LZIP\x01", "lzip", "lzip -d"),
    (rb"PK\x03\x04|PK\x07\x08", "zip", "unzip"),
    (rb"7z\xbc\xaf\x27\x1c", "7z", "7z x"),
    (rb"Rar!\x1a\x07", "rar", "unrar x"),
    (rb"VMA\x00", "vma", "vma extract"),
    (rb".{257}ustar[ \x00]", "tar or ova", "tar -xf"),
)
"""The first bytes, the name, and the command that unpacks it."""
MARKUP = re.compile(rb'(\xef\xbb\xbf)?\s*(<[!?a-zA-Z]|\{\s*"|HTTP/)')
BINARY = re.compile(rb"[\x00-\x08\x0e-\x1a]")
PARTITION = struct.Struct("<B3xB3xII")
PROTECTIVE = 0xEE
QCOW2_HEADER = struct.Struct(">20xI12xIQ")
QCOW2_OFFSET = (1 << 56) - SECTOR
QCOW2_COMPRESSED = 1 << 62


def size_of(path: str) -> int:
    """Return the bytes of a file or a block device."""
    with open(path, "rb") as file:
        return file.seek(0, os.SEEK_END)


def read_head(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read(HEAD)


def why_no_disk(head: bytes) -> str:
    """Return what a file with this beginning is instead of a disk, with the remedy, or ''."""
    for magic, kind, command in PACKED:
        if re.match(magic, head, re.DOTALL):
            return f"it is packed ({kind}); unpack it with `{command}` first"
    if b"createType" in head:
        return ""  # the descriptor of a vmdk
    short = len(head) < SECTOR or (len(head) % SECTOR != 0 and b"\n" in head)
    if not BINARY.search(head) and (short or MARKUP.match(head)):
        return "it is a text, perhaps the error page of a download; fetch the image again"
    return ""


def partitioned_size(head: bytes) -> int:
    """Return the bytes that the partition table of a raw disk needs; 0 without a table."""
    if head[510:SECTOR] != b"\x55\xaa":
        return 0
    entries = list(PARTITION.iter_unpack(head[446:510]))
    if any(flag not in (0, 0x80) for flag, *_ in entries):
        return 0  # the boot sector of a file system
    if all(kind != PROTECTIVE for _, kind, *_ in entries):
        return max((int(first + count) * SECTOR for _, kind, first, count in entries if kind and count), default=0)
    for sector in (SECTOR, 4096):
        if head.startswith(b"EFI PART", sector):
            backup_header = int.from_bytes(head[sector + 32 : sector + 40], "little")
            return (backup_header + 1) * sector
    return 0


def qcow2_is_cut(path: str, extended: bool, deflated: bool) -> bool:
    """Return whether a table or a compressed cluster ends after the file. `qemu-img check` overlooks up to a cluster.

    qemu-img must have accepted the header. `extended`: True if a bitmap follows each L2 entry.
    """
    size = size_of(path)
    with open(path, "rb") as file:
        if size < QCOW2_HEADER.size:
            return True
        bits, count, start = QCOW2_HEADER.unpack(file.read(QCOW2_HEADER.size))
        if start + 8 * count > size:
            return True
        cluster = 1 << bits
        offset_bits = 70 - bits
        last = (0, 0)
        for table in filter(None, (each & QCOW2_OFFSET for each in _read_qcow2_table(file, start, count))):
            if table + cluster > size:
                return True
            for entry in _read_qcow2_table(file, table, cluster // 8)[:: 2 if extended else 1]:
                if entry & QCOW2_COMPRESSED:
                    more_sectors, offset = divmod(entry % QCOW2_COMPRESSED, 1 << offset_bits)
                    last = max(last, (offset, more_sectors))
        offset, more_sectors = last
        missing = (offset // SECTOR + more_sectors + 1) * SECTOR - size
        if not 0 < missing < SECTOR:
            return missing > 0
        file.seek(offset)  # a sound file may end inside its last sector
        return not (_inflates_to_size(file.read(), cluster) if deflated else _is_zstd_frame(file.read()))


def _read_qcow2_table(file: BinaryIO, start: int, count: int) -> tuple[int, ...]:
    file.seek(start)
    return struct.unpack(f">{count}Q", file.read(8 * count).ljust(8 * count, b"\0"))


def _inflates_to_size(data: bytes, size: int) -> bool:
    try:
        return len(zlib.decompressobj(-zlib.MAX_WBITS).decompress(data, size)) == size
    except zlib.error:
        return False


def _is_zstd_frame(data: bytes) -> bool:
    """Return whether all blocks of a frame are there (RFC 8878, 3.1.1)."""
    flags = int.from_bytes(data[4:5], "little")
    window_and_size = (1, 2, 4, 8) if flags & 0x20 else (1, 3, 5, 9)
    end = 5 + window_and_size[flags >> 6] + (0, 1, 2, 4)[flags & 3]
    while end + 3 <= len(data):
        block = int.from_bytes(data[end : end + 3], "little")
        repeats_one_byte = block & 6 == 2
        end += 4 if repeats_one_byte else 3 + (block >> 3)
        if block & 1:
            return end <= len(data)
    return False
