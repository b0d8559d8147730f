"""Which file systems can hold a heartbeat file, and what a name leads to. The workers of rawdevice.py import this module."""

import contextlib
import os
import re

from corolistener.host.mounts.tables import printable
from corolistener.host.storage_probe import NOT_MOUNTED, as_owner, followed, missing_point, mount_of, reached

LOCKING = re.compile(r"cifs|smb3|ceph|gfs2|ocfs2|fuse\.(ceph|ceph-fuse|glusterfs)")
"""File systems that lock a file for each write, or lease it to a client. The lock of a dead node blocks the others."""


def refusal(path: str) -> str:
    """Return why a heartbeat file must not lie at this path, or ''. Blocks while the share hangs."""
    real = reached(path)
    if missing := missing_point(real):
        return printable(missing) + NOT_MOUNTED
    mount = mount_of(real)
    if LOCKING.fullmatch(mount.kind):
        return f"on {mount.kind}, the lock of a dead node can stall the heartbeats of the others: use NFS or a block device"
    if "vers=4.0" in mount.options:  # only 4.1 lets a client decline a delegation, as Linux does for O_DIRECT
        return "with NFS 4.0, the delegation of a dead node can stall the heartbeats of the others: mount with vers=4.1 or 3"
    return ""


def numbers_files(path: str) -> bool:
    """Return whether all machines see the same inode number for this file. FUSE may invent numbers. Blocks like `refusal`."""
    mount = mount_of(os.path.realpath(path))
    return mount.kind.startswith("nfs") or not mount.remote


def identity(path: str) -> str:
    """Return a word that changes when the name leads to another device or mount. Returns even if a share hangs."""
    found = followed(path)
    mount = mount_of(found)
    with contextlib.suppress(OSError):
        if not mount.remote and (device := os.stat(found).st_rdev):
            return f"device{device}"
    return f"mount{mount.number}"


def permits(path: str, access: int) -> bool:
    """Return whether root, the owner or QEMU's user has this access (os.W_OK ...) to a path. Blocks like `refusal`."""

    def ask() -> None:
        if not os.access(path, access, effective_ids=True):
            raise PermissionError

    try:
        as_owner(path, ask)
    except PermissionError:
        return False
    return True
