"""Mounts an image read-only over itself, and undoes that (see `owners`).

The mount table is the only record, so neither step needs room on any file system. The flags of a mount show that it is ours.
The kernel is called directly, because the programs mount and umount may be missing or denied.

An image still goes to root if the hook may not mount, or after a failed hot-plug. The daemon of the guest's host then gives it
back (effects/vm/devices/owners). It also goes to root if a start or the target of a migration fails while libvirt sets the
owners. The hook then gives the image back when that instance has ended.
"""

import os
from collections.abc import Iterable

from corolistener.host import kernel
from corolistener.host.mounts import tables

MARK = ("ro", "nosuid", "nodev", "noexec", "nodiratime")
"""A user's mount can inherit these flags from a hardened share. But it then has one of USUAL too."""
USUAL = frozenset({"relatime", "noatime"})
"""The kernel shows neither for `strictatime`."""
MS_RDONLY = 1
MS_NOSUID = 2
MS_NODEV = 4
MS_NOEXEC = 8
MS_REMOUNT = 32
MS_NODIRATIME = 2048
MS_BIND = 4096
MS_STRICTATIME = 1 << 24
MARK_FLAGS = MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_NODIRATIME | MS_STRICTATIME
MNT_DETACH = 2


def is_read_only(real: str) -> bool:
    """Return whether a path without links leads to a read-only mount."""
    return "ro" in _mount_containing(real).flags


def mount_read_only(real: str) -> None:
    """Make a file read-only on this node. The path has no links. Raises OSError."""
    _mount_over_itself(real, MS_BIND)
    try:
        _mount_over_itself(real, MS_REMOUNT | MS_BIND | MARK_FLAGS)
        if not _has_our_mount_flags(_mount_containing(real)):
            raise OSError(f"the kernel has not set {','.join(MARK)}")
    except OSError:
        _try_unmount(real)
        raise


def unmount_own_mounts(paths: Iterable[str]) -> None:
    """Undo `mount_read_only` for these files. Other mounts stay: a user's, and those of a VM that ends at the same time."""
    for path in paths:
        real = os.path.realpath(path)
        while (mount := _mount_containing(real)).point == real and _has_our_mount_flags(mount):
            if not _try_unmount(real):
                break


def _has_our_mount_flags(mount: tables.Mount) -> bool:
    return set(MARK).issubset(mount.flags) and USUAL.isdisjoint(mount.flags)


def _mount_containing(real: str) -> tables.Mount:
    return tables.mount_containing(tables.read_mountinfo(tables.OWN_MOUNTINFO), real)


def _mount_over_itself(real: str, flags: int) -> None:
    """Raises a plain OSError: the caller takes a PermissionError for a file that libvirt cannot change either."""
    path = os.fsencode(real)
    try:
        kernel.system_call("mount", path, path, None, flags, None)
    except OSError as error:
        raise OSError(f"cannot mount it: {error.strerror}") from None


def _try_unmount(real: str) -> bool:
    try:
        kernel.system_call("umount2", os.fsencode(real), MNT_DETACH)
    except OSError:
        return False
    return True
