"""Deletes the overlays of `<transient/>` disks that a dead node has left. libvirt refuses to start the VM while one exists.

With `root_squash`, the deletion may fail. The user must then delete the file that `vm show` names.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Connection, Fault


def discard_stale(connection: Connection, xml: str) -> None:
    """Delete the VM's overlays. Call this only before a start. Raises Fault while an overlay is locked. The start reports any
    other failure.

    The fault counts as the lock of an image. libvirt's own refusal would not, so the node would give the VM up.
    """
    with contextlib.suppress(libvirt.libvirtError):
        for path in _overlay_paths(connection, xml):
            with contextlib.suppress(OSError):
                _delete_unless_locked(path)


def _delete_unless_locked(path: str) -> None:
    with open(path, "r+b") as overlay:
        try:
            fcntl.lockf(overlay, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            raise Fault(f"the overlay {path} is still locked", libvirt.VIR_ERR_RESOURCE_BUSY) from None
        os.unlink(path)


def _overlay_paths(connection: Connection, xml: str) -> Iterator[str]:
    top = ElementTree.fromstring(xml)
    for source in top.iterfind("devices/disk[transient]/source"):
        image = source.get("file")
        if pool := source.get("pool"):
            image = connection.storagePoolLookupByName(pool).storageVolLookupByName(source.get("volume")).path()
        if image:
            yield f"{image}.TRANSIENT-{top.findtext('name')}"
