"""Detects a ledger file that was restored or cloned. Such a file may be outdated, and must not be trusted.

| event | detected by |
|---|---|
| a backup is unpacked, or the file is copied | the inode and its generation, which differ in a copy |
| the content is copied into the existing file | the counter beside the directory has a newer version |
| the disk is copied to another machine | machine-id, and the machine's own UUID |
| the whole disk is reset (snapshot of a virtual machine) | the versions recorded by other nodes (core/ledger/witnesses) |

The counter is a separate file beside the state directory, and records the newest ledger version. It is written after each
commit and not synced. After a power loss, the counter can be older than the ledger, but never newer. So only a newer counter
proves that the ledger was restored.
"""

import contextlib
import errno
import fcntl
import hashlib
import json
import os
import struct
import zlib
from pathlib import Path
from typing import NamedTuple

from corolistener.core.model.rows import Version
from corolistener.wire.rows import COUNTED

GET_GENERATION = 0x80087601
"""FS_IOC_GETVERSION: the generation of an inode, which changes whenever the inode's number is reused."""
MACHINE = (Path("/etc/machine-id"), Path("/sys/class/dmi/id/product_uuid"))


class Marks(NamedTuple):
    """The values that identify a ledger file. An unknown value is ''.

    - `file`: the inode number and the inode generation.
    - `machine`: a hash of the machine's ids.
    - `serial`: a random number that was chosen when the ledger was created.
    """

    file: str = ""
    machine: str = ""
    serial: str = ""


def read_marks(path: Path, serial: str) -> Marks:
    """The current marks of the file at `path`. Raises OSError.

    Do not call this function while the process has the file locked: closing any descriptor of a file drops the process's locks
    on that file.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
    try:
        generation = ""
        with contextlib.suppress(OSError):  # not every file system has inode generations
            found = fcntl.ioctl(descriptor, GET_GENERATION, bytes(struct.calcsize("l")))
            generation = f".{struct.unpack('l', found)[0] & 0xFFFFFFFF}"
        return Marks(f"{os.fstat(descriptor).st_ino}{generation}", machine_id_hash(), serial)
    finally:
        os.close(descriptor)


def machine_id_hash() -> str:
    """Return a hash of this machine's ids, or '' if it has no ids. The ids are hashed because they are private."""
    known = []
    for path in MACHINE:
        with contextlib.suppress(OSError, UnicodeError):
            known.append(path.read_text(encoding="ascii").strip())
    return hashlib.sha256(f"corolistener {known}".encode()).hexdigest()[:32] if known else ""


def encode_marks(marks: Marks) -> str:
    return json.dumps(marks)


def decode_marks(text: str) -> Marks:
    """The inverse of `encode_marks`. Raises ValueError, TypeError."""
    return Marks(*map(str, json.loads(text)))


def describe_mark_mismatch(was: Marks, now: Marks) -> str:
    """Compare the stored and the current identity of a ledger file. Returns '' if they match, otherwise the difference."""
    if was.machine and now.machine and was.machine != now.machine:
        return "it was written on another machine"
    if was.file != now.file:
        return "it is a copy: the file was restored or moved here"
    return ""


class Counter:
    """A file that records the last ledger version that this node wrote, and the serial number of that ledger."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def write(self, version: Version, serial: str) -> None:
        """Write the counter without syncing it. Errors are ignored, because the counter is only one of several checks."""
        body = COUNTED.encode((serial, version))
        with contextlib.suppress(OSError):
            descriptor = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
            try:
                line = b"%08x %s\n" % (zlib.crc32(body), body)
                os.pwrite(descriptor, line, 0)
                os.ftruncate(descriptor, len(line))
            finally:
                os.close(descriptor)

    def read(self) -> tuple[str, Version]:
        """Return the stored serial number and ledger version, or ('', Version()) if the file is missing or invalid."""
        with contextlib.suppress(OSError, ValueError):
            descriptor = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
            try:
                if os.fstat(descriptor).st_uid != os.geteuid():
                    raise OSError(errno.EPERM, "the file belongs to another user")
                total, _, body = os.read(descriptor, 4096).partition(b" ")
            finally:
                os.close(descriptor)
            if int(total, 16) == zlib.crc32(body.rstrip(b"\n")):
                return COUNTED.decode(body)
        return "", Version()

    def describe_mismatch(self, version: Version, serial: str) -> str:
        """Compare a ledger's version and serial with the counter file. Returns a description of the mismatch, or ''."""
        known, newest = self.read()
        if known and serial and known != serial:
            return "it is not the ledger that this node wrote"
        return f"this node had written version {newest}, and the file has version {version}" if newest > version else ""
