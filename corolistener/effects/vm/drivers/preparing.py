"""Makes a hypervisor ready for a VM that starts or arrives there. All functions block."""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.belongings.local_files import has_shared_tpm
from corolistener.effects.vm.connections import Connection, Fault
from corolistener.effects.vm.domain_xml import parse_content


def pool_volumes_of(xml: str) -> list[tuple[str, str]]:
    """Return the pool and the name of each volume that a VM uses."""
    sources = ElementTree.fromstring(xml).iterfind("devices/disk//source[@pool]")
    return [(each.attrib["pool"], each.get("volume", "")) for each in sources]


def refresh_pools(connection: Connection, volumes: list[tuple[str, str]]) -> None:
    """Refresh each pool that lacks one of these volumes, because another host has made it.

    Other pools are left alone: a refresh opens every image, and libvirt stops a pool whose refresh fails.
    """
    for name, volume in volumes:
        with contextlib.suppress(libvirt.libvirtError):  # the start then names what is missing
            pool = connection.storagePoolLookupByName(name)
            if volume not in pool.listVolumes():
                pool.refresh()


def needs_preparation(xml: str) -> bool:
    """Return whether `prepare_start` may have work to do."""
    return bool(pool_volumes_of(xml)) or "<transient" in xml


def prepare_start(connection: Connection, xml: str) -> None:
    """Prepare the disks of a VM that runs nowhere."""
    refresh_pools(connection, pool_volumes_of(xml))
    discard_stale(connection, xml)


def prepare_target(uri: str, live: str, written: str) -> None:
    """Prepare the target of a live migration. Raises libvirt's errors.

    If an incoming migration fails, libvirt 9 deletes the TPM state of a VM that is not defined there, even on a share.
    """
    volumes = pool_volumes_of(live)
    shared_tpm = has_shared_tpm(parse_content(live).belongings)
    if not volumes and not shared_tpm:
        return
    with contextlib.closing(libvirt.open(uri)) as target:
        refresh_pools(target, volumes)
        if shared_tpm:
            target.defineXML(written)


# -- Deletes the overlays of `<transient/>` disks that a dead node has left. libvirt refuses to start the VM while one exists.
#
# With `root_squash`, the deletion may fail. The user must then delete the file that `vm show` names.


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
