"""Mounts an image read-only over itself, and undoes that (late-writes.md#owners-of-images).

The mount table is the only record, so neither step needs room on any file system. The flags of a mount show that it is ours.
"""

import contextlib
import os
import subprocess
from collections.abc import Iterable

from corolistener.host.mounts import tables
from corolistener.host.storage_probe import MOUNTS

MARK = ("ro", "nosuid", "nodev", "noexec", "nodiratime")
"""A user's mount can inherit these flags from a hardened share. But it then has one of USUAL too."""
USUAL = frozenset({"relatime", "noatime"})
"""The kernel shows neither for `strictatime`."""


def is_read_only(real: str) -> bool:
    """Return whether a path without links leads to a read-only mount."""
    return "ro" in _holder(real).flags


def protect(real: str) -> None:
    """Make a file read-only on this node. The path has no links. Raises OSError, CalledProcessError."""
    options = ",".join([*MARK, "strictatime"])
    before = _holder(real)
    try:
        subprocess.run(["mount", "--no-mtab", "--bind", "-o", options, real, real], check=True)
    finally:
        after = _holder(real)
        if after != before and not _is_ours(after):  # mount sets the flags in a second step, which can fail
            _unmount(real)
    if not _is_ours(after):
        raise OSError(f"mount has not set {options}")


def release(paths: Iterable[str]) -> None:
    """Undo `protect` for these files. Other mounts stay: a user's, and those of a VM that ends at the same time."""
    for path in paths:
        real = os.path.realpath(path)
        while (mount := _holder(real)).point == real and _is_ours(mount):
            if not _unmount(real):
                break


def note(real: str, record: str) -> None:
    """Add a file to the record, without which a hook up to 0.6.0 calls no release. Raises OSError."""
    os.makedirs(os.path.dirname(record), exist_ok=True)
    with open(record, "ab") as file:
        file.write(os.fsencode(real) + b"\0")


def release_noted(record: str) -> None:
    """Undo the mounts in a record, and delete it. Those of releases up to 0.6.0 lack our mark."""
    with contextlib.suppress(FileNotFoundError), open(record, "rb") as file:
        for real in map(os.fsdecode, file.read().split(b"\0")[:-1]):
            mount = _holder(real)
            if mount.point == real and "ro" in mount.flags:
                _unmount(real)
        os.unlink(record)


def _is_ours(mount: tables.Mount) -> bool:
    return set(MARK).issubset(mount.flags) and USUAL.isdisjoint(mount.flags)


def _holder(real: str) -> tables.Mount:
    return tables.holder(tables.mounted(MOUNTS), real)


def _unmount(real: str) -> bool:
    words = ["umount", "--no-mtab", "--lazy", "--internal-only", "--no-canonicalize", real]
    return subprocess.run(words, check=False).returncode == 0
