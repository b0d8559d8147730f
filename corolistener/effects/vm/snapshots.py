"""Finds the snapshots whose records no longer fit the VM's disks. Blocks, and changes nothing.

libvirt keeps a snapshot's record when the disk is copied or restored, although the new image lacks the snapshot. A revert then
ends the guest, and fails. It also brings back the former path, so the VM does not start again, or boots an outdated image.
"""

import contextlib
import os
import struct
from collections.abc import Callable, Container, Iterator, Mapping
from functools import partial
from typing import NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

import libvirt

from corolistener.effects.vm.connections import Connection, Domain
from corolistener.effects.vm.drivers import peers

QCOW2_HEADER = struct.Struct(">4s56xIQ")
"""The magic, the number of snapshots, and the offset of their table (QEMU's specification of qcow2)."""
QCOW2_SNAPSHOT = struct.Struct(">12xHH20xI")
"""The sizes of the id, the name and the extra data, which follow as extra data, id, name, and padding to eight bytes."""
QCOW2_MAGIC = b"QFI\xfb"
QCOW2_SNAPSHOTS_MOST = 65536

Locate = Callable[[Element], str]
"""Returns the place of a disk's <source>."""


class StaleSnapshot(NamedTuple):
    """A snapshot, and the image that it names. `is_in_use`: the VM still has an image there, but that lacks the snapshot."""

    vm: str
    name: str
    image: str
    is_in_use: bool


def fetch_stale(uri: str, vms: Container[str] | None, can_read: Callable[[str], bool]) -> list[StaleSnapshot]:
    """Return the stale snapshots of these VMs (None: of all) of one libvirtd, or nothing if it does not answer.

    `can_read` returns whether a path of that host names the same file on this one.
    """
    found: list[StaleSnapshot] = []
    with contextlib.suppress(libvirt.libvirtError), contextlib.closing(peers.connect(uri)) as connection:
        for domain in connection.listAllDomains(libvirt.VIR_CONNECT_LIST_DOMAINS_HAS_SNAPSHOT):
            if vms is None or domain.name() in vms:
                with contextlib.suppress(libvirt.libvirtError):  # the VM or a snapshot has gone meanwhile
                    found += _stale_of_domain(connection, domain, can_read)
    return sorted(found)


def _stale_of_domain(connection: Connection, domain: Domain, can_read: Callable[[str], bool]) -> list[StaleSnapshot]:
    records = [ElementTree.fromstring(each.getXMLDesc()) for each in domain.listAllSnapshots()]
    top = ElementTree.fromstring(domain.XMLDesc())
    return list(find_stale(top, records, partial(_locate_source, connection), can_read))


def _locate_source(connection: Connection, source: Element) -> str:
    if pool := source.get("pool"):
        with contextlib.suppress(libvirt.libvirtError):
            return str(connection.storagePoolLookupByName(pool).storageVolLookupByName(source.get("volume", "")).path())
        return f"{source.get('volume')} of pool {pool}"
    return source.get("file") or source.get("dev") or source.get("name", "")


def find_stale(
    top: Element, records: list[Element], locate: Locate, can_read: Callable[[str], bool]
) -> Iterator[StaleSnapshot]:
    """Yield each of these snapshots that does not fit the VM with the XML `top`, with its first unfitting disk."""
    drives = _images_by_target(top, locate)
    in_use = _with_related_layers({image for images in drives.values() for image in images}, records, locate)
    for record in records:
        name = record.findtext("name", "")
        kinds = {each.get("name"): each.get("snapshot") for each in record.iterfind("disks/disk")}
        for target, images in _images_by_target(record.find("domain"), locate).items():
            image = images[0]
            is_readable = can_read(image)
            if image in in_use:
                is_stale = is_readable and kinds.get(target) == "internal" and _lacks_internal_snapshot(image, name)
            else:  # a revert attaches a detached disk again, if that still exists
                is_stale = target in drives or (is_readable and not os.path.exists(image))
            if is_stale:
                yield StaleSnapshot(top.findtext("name", ""), name, image, image in in_use)
                break


def _images_by_target(top: Element | None, locate: Locate) -> Mapping[str, list[str]]:
    """Return the images of each disk, the topmost first. The target of a running block copy does not count."""
    found = {}
    for disk in top.iterfind("devices/disk[@device='disk']") if top is not None else ():
        target = disk.find("target")
        images = [locate(each) for each in (*disk.iterfind("source"), *disk.iterfind(".//backingStore/source"))]
        if target is not None and images:
            found[target.get("dev", "")] = images
    return found


def _with_related_layers(images: set[str], records: list[Element], locate: Locate) -> set[str]:
    """Add the images that external snapshots connect with these. The XML of a stopped VM may omit its backing images, and a
    revert leaves the overlays of the other branches unused."""
    links = []
    for record in records:
        bases = _images_by_target(record.find("domain"), locate)
        for disk in (*record.iterfind("disks/disk[source]"), *record.iterfind("revertDisks/disk[source]")):
            links.append({*map(locate, disk.iterfind("source")), *bases.get(disk.get("name", ""), ())})
    related = set(images)
    while more := [link for link in links if link & related and not link <= related]:
        related.update(*more)
    return related


def _lacks_internal_snapshot(path: str, name: str) -> bool:
    """Return whether an image file lacks a snapshot; False if it cannot be read. A device may be a mirror, which is never
    opened (safety rule 52)."""
    if not os.path.isfile(path):
        return False
    try:
        return name.encode() not in _read_snapshot_names(path)
    except (OSError, OverflowError, struct.error):
        return False


def _read_snapshot_names(path: str) -> list[bytes]:
    names = []
    with open(path, "rb") as file:
        magic, count, offset = QCOW2_HEADER.unpack(file.read(QCOW2_HEADER.size))
        for _ in range(min(count, QCOW2_SNAPSHOTS_MOST) if magic == QCOW2_MAGIC else 0):
            entry = os.pread(file.fileno(), QCOW2_SNAPSHOT.size, offset)
            id_size, name_size, extra_size = QCOW2_SNAPSHOT.unpack(entry)
            offset += QCOW2_SNAPSHOT.size + extra_size + id_size
            names.append(os.pread(file.fileno(), name_size, offset))
            offset += name_size + -(offset + name_size) % 8
    return names
