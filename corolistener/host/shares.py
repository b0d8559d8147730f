"""Which file systems can hold a heartbeat file, and what a name leads to. The workers of rawdevice.py import this module."""

import contextlib
import os
import re

from corolistener.host.mounts.tables import escape_unprintable
from corolistener.host.share_files import call_as_owner_if_denied
from corolistener.host.storage_probe import (
    NOT_MOUNTED,
    missing_mount_point,
    mount_of,
    resolve_and_automount,
    resolve_local_links,
)

LOCKING = re.compile(r"cifs|smb3|ceph|gfs2|ocfs2|fuse\.(ceph|ceph-fuse|glusterfs)")
"""File systems that lock a file for each write, or lease it to a client. The lock of a dead node blocks the others."""


def why_unfit_for_heartbeat(path: str) -> str:
    """Return why a heartbeat file must not lie at this path, or ''. Blocks while the share hangs."""
    real = resolve_and_automount(path)
    if missing := missing_mount_point(real):
        return escape_unprintable(missing) + NOT_MOUNTED
    mount = mount_of(real)
    if LOCKING.fullmatch(mount.kind):
        return f"on {mount.kind}, the lock of a dead node can stall the heartbeats of the others: use NFS or a block device"
    if "vers=4.0" in mount.options:  # only 4.1 lets a client decline a delegation, as Linux does for O_DIRECT
        return "with NFS 4.0, the delegation of a dead node can stall the heartbeats of the others: mount with vers=4.1 or 3"
    return ""


def has_shared_inode_numbers(path: str) -> bool:
    """Return whether all machines see the same inode number for this file. FUSE may invent numbers. Blocks like
    `why_unfit_for_heartbeat`."""
    mount = mount_of(os.path.realpath(path))
    return mount.kind.startswith("nfs") or not mount.remote


def device_or_mount_id(path: str) -> str:
    """Return a word that changes when the name leads to another device or mount. Returns even if a share hangs."""
    found = resolve_local_links(path)
    mount = mount_of(found)
    with contextlib.suppress(OSError):
        if not mount.remote and (device := os.stat(found).st_rdev):
            return f"device{device}"
    return f"mount{mount.number}"


def is_accessible(path: str, access: int) -> bool:
    """Return whether root, the owner or QEMU's user has this access (os.W_OK ...) to a path. Blocks like
    `why_unfit_for_heartbeat`."""

    def require_access() -> None:
        if not os.access(path, access, effective_ids=True):
            raise PermissionError

    try:
        call_as_owner_if_denied(path, require_access)
    except PermissionError:
        return False
    return True
