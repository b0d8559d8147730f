"""Finds the VMs of this host that name a block device, managed or not. All functions block, and raise EffectError."""

import contextlib
import os
from collections.abc import Iterator
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Domain
from corolistener.errors import EffectError


def users(uri: str, paths: set[str]) -> list[str]:
    """Return the VMs whose instance or definition names one of the paths."""
    found = set()
    with _domains(uri, 0, "cannot list its VMs") as domains:
        for domain in domains:
            for flags in (0, libvirt.VIR_DOMAIN_XML_INACTIVE):
                if any(_names(domain, each, paths) for each in ElementTree.fromstring(domain.XMLDesc(flags)).iter("source")):
                    found.add(domain.name())
    return sorted(found)


def grown(uri: str, paths: set[str], size: int) -> None:
    """Tell running guests the new size of a raw disk."""
    with _domains(uri, libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE, "has not told the guest; run `virsh blockresize`") as domains:
        for domain in domains:
            for disk in ElementTree.fromstring(domain.XMLDesc()).iterfind("devices/disk/driver[@type='raw']/.."):
                target = disk.find("target")
                if target is not None and any(_names(domain, each, paths) for each in disk.iterfind("source")):
                    domain.blockResize(target.get("dev"), size, libvirt.VIR_DOMAIN_BLOCK_RESIZE_BYTES)


def _names(domain: Domain, source: ElementTree.Element, paths: set[str]) -> bool:
    """Links are followed only in /dev, because a share may hang."""
    path = source.get("dev") or source.get("file") or ""
    if "pool" in source.attrib:
        for pool in domain.connect().listAllStoragePools():
            if pool.name() == source.get("pool"):
                path = f"{ElementTree.fromstring(pool.XMLDesc()).findtext('target/path')}/{source.get('volume')}"
    path = os.path.normpath(path)
    return path in paths or (path.startswith("/dev/") and os.path.realpath(path) in paths)


@contextlib.contextmanager
def _domains(uri: str, flags: int, failure: str) -> Iterator[list[Domain]]:
    try:
        with contextlib.closing(libvirt.open(uri)) as connection:
            yield connection.listAllDomains(flags)
    except libvirt.libvirtError as error:
        raise EffectError("libvirt", f"libvirt {failure}: {error}") from None
