"""Deletes the overlays of `<transient/>` disks that a dead node has left. libvirt refuses to start the VM while one exists."""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Connection


def discard_stale(connection: Connection, xml: str) -> None:
    """Call this only before a start. An overlay stays while a QEMU has locked it. After a failure, the start names the file."""
    with contextlib.suppress(libvirt.libvirtError):
        for path in _overlays(connection, xml):
            with contextlib.suppress(OSError), open(path, "r+b") as overlay:
                fcntl.lockf(overlay, fcntl.LOCK_EX | fcntl.LOCK_NB)
                os.unlink(path)


def _overlays(connection: Connection, xml: str) -> Iterator[str]:
    top = ElementTree.fromstring(xml)
    for source in top.iterfind("devices/disk[transient]/source"):
        image = source.get("file")
        if pool := source.get("pool"):
            image = connection.storagePoolLookupByName(pool).storageVolLookupByName(source.get("volume")).path()
        if image:
            yield f"{image}.TRANSIENT-{top.findtext('name')}"
