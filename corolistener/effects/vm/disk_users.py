"""Finds the VMs of a host that name a disk, managed or not. All functions block, and raise EffectError."""

import contextlib
import os
from collections.abc import Iterator, Mapping
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Connection, Domain
from corolistener.effects.vm.inspection import read_xml_texts
from corolistener.errors import EffectError
from corolistener.host.hypervisor import image_use


def vms_naming_paths(uri: str, paths: set[str]) -> list[str]:
    """Return the VMs whose instance or definition names one of the paths."""
    found = set()
    with _connect_and_list_domains(uri, 0, "cannot list its VMs") as domains:
        for domain in domains:
            for flags in (0, libvirt.VIR_DOMAIN_XML_INACTIVE):
                if any(
                    _source_names_any_path(domain, each, paths)
                    for each in ElementTree.fromstring(domain.XMLDesc(flags)).iter("source")
                ):
                    found.add(domain.name())
    return sorted(found)


def vms_that_would_harm_qcow2(uri: str, paths: set[str]) -> list[tuple[str, str, str]]:
    """Return each VM whose instance or definition would harm a qcow2 image at one of the paths, with that path and the harm."""
    found = set()
    with _connect_and_list_domains(uri, 0, "cannot list its VMs") as domains:
        for domain in domains:
            disks = (disk for text in read_xml_texts(domain) for disk in ElementTree.fromstring(text).iterfind("devices/disk"))
            for disk in disks:
                source = disk.find("source")
                if source is not None and (harm := image_use.describe_harm(disk)):
                    found |= {(domain.name(), path, harm) for path in paths if _source_names_any_path(domain, source, {path})}
    return sorted(found)


def resize_raw_disks_in_guests(uri: str, paths: set[str], size: int) -> None:
    """Tell running guests the new size of a raw disk. The disk in a qcow2 image keeps its size, or it would take the room."""
    with _connect_and_list_domains(
        uri, libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE, "has not told the guest; run `virsh blockresize`"
    ) as domains:
        for domain in domains:
            for disk in ElementTree.fromstring(domain.XMLDesc()).iterfind("devices/disk/driver[@type='raw']/.."):
                target = disk.find("target")
                if target is not None and any(_source_names_any_path(domain, each, paths) for each in disk.iterfind("source")):
                    domain.blockResize(target.get("dev"), size, libvirt.VIR_DOMAIN_BLOCK_RESIZE_BYTES)


def writable_paths_of_instances(uri: str) -> list[tuple[str, str]]:
    """Return each instance with each path to which it may write."""
    found = []
    libvirt.registerErrorHandler(lambda *_: None, None)
    with _open_libvirt(uri, "cannot list its VMs") as connection:
        places = _pool_paths_on_connection(connection)
        for domain in connection.listAllDomains(libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE):
            found += [(domain.name(), path) for path in writable_paths_of_definition(domain.XMLDesc(), places)]
    return found


def writable_paths_of_definition(definition: str | bytes, places: Mapping[str, str]) -> Iterator[str]:
    """Yield the paths of the writable disks, and of the targets of their copy jobs. `places`: the result of
    `read_pool_paths`."""
    for disk in ElementTree.fromstring(definition).iterfind("devices/disk"):
        if disk.find("readonly") is not None:
            continue
        for source in (*disk.iterfind("source"), *disk.iterfind("mirror/source")):
            if path := source.get("dev") or source.get("file"):
                yield path
            elif place := places.get(source.get("pool", "")):
                yield f"{place}/{source.get('volume')}"


def read_pool_paths(uri: str) -> dict[str, str]:
    """Return the path of each storage pool."""
    with _open_libvirt(uri, "cannot list its pools") as connection:
        return _pool_paths_on_connection(connection)


def _pool_paths_on_connection(connection: Connection) -> dict[str, str]:
    found = {}
    with contextlib.suppress(libvirt.libvirtError):  # the storage driver is optional
        for pool in connection.listAllStoragePools():
            found[pool.name()] = ElementTree.fromstring(pool.XMLDesc()).findtext("target/path", "")
    return found


def _source_names_any_path(domain: Domain, source: ElementTree.Element, paths: set[str]) -> bool:
    """Return whether a disk's <source> leads to one of the paths. Links are followed only in /dev, because a share may hang."""
    path = source.get("dev") or source.get("file") or ""
    if "pool" in source.attrib:
        for pool in domain.connect().listAllStoragePools():
            if pool.name() == source.get("pool"):
                path = f"{ElementTree.fromstring(pool.XMLDesc()).findtext('target/path')}/{source.get('volume')}"
    path = os.path.normpath(path)
    return path in paths or (path.startswith("/dev/") and os.path.realpath(path) in paths)


@contextlib.contextmanager
def _connect_and_list_domains(uri: str, flags: int, failure: str) -> Iterator[list[Domain]]:
    with _open_libvirt(uri, failure) as connection:
        yield connection.listAllDomains(flags)


@contextlib.contextmanager
def _open_libvirt(uri: str, failure: str) -> Iterator[Connection]:
    try:
        with contextlib.closing(libvirt.open(uri)) as connection:
            yield connection
    except libvirt.libvirtError as error:
        raise EffectError("libvirt", f"libvirt {failure}: {error}") from None
