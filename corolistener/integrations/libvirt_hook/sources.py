"""The paths of a VM's disks, from the XML that libvirt gives to its hook. A hook must not call libvirt."""

import glob
import grp
import os
import pwd
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

LABEL = "seclabel[@model='dac']"


def is_writable_disk(disk: Element) -> bool:
    """Return whether the guest can write to a <disk>. libvirt marks every CD-ROM as read-only."""
    return disk.find("readonly") is None


def top_layer_sources(disk: Element) -> list[Element]:
    """Return each <source> that takes the writes to a disk: its image, and that image's data file."""
    return [*disk.iterfind("source"), *disk.iterfind("source/dataStore/source")]


def firmware_variable_sources(domain: Element) -> list[Element]:
    """Return a <source> for each file with variables of the firmware."""
    sources = [Element("source", file=each.get("path", "")) for each in domain.iterfind("os/varstore")]
    for nvram in domain.iterfind("os/nvram"):
        sources += nvram.findall("source") or [Element("source", file=nvram.text or "")]
    return sources


def dac_owner_label(domain: Element, source: Element) -> str:
    """Return USER:GROUP to which libvirt would give this disk, or '' if it leaves the owner alone. A plus marks a number."""
    label = domain.find(f"{LABEL}[@relabel='yes']")
    if label is None or source.find(f"{LABEL}[@relabel='no']") is not None:
        return ""
    return source.findtext(f"{LABEL}/label") or label.findtext("imagelabel", "")


def parse_uid_and_gid(label: str) -> tuple[int, int]:
    """Return the numbers of a label's user and group. Raises KeyError."""
    user, _, group = label.replace("+", "").partition(":")
    uid = int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
    gid = int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
    return uid, gid


def paths_of_source(source: Element, libvirt: str) -> list[str]:
    """Return the files or devices of a <source>. `libvirt` is the directory of qemu.conf."""
    if "pool" in source.attrib:
        return _pool_volume_paths(source.attrib["pool"], source.attrib["volume"], libvirt)
    path = source.get("file") or source.get("dev")
    return [path] if path else []


def read_pool_definition(name: str, libvirt: str) -> Element | None:
    """Return the definition of a pool, or None if this host has no such pool."""
    files = (f"{directory}/storage/{name}.xml" for directory in ("/run/libvirt", libvirt))
    file = next(filter(os.path.exists, files), None)
    if file is None:
        return None
    return next(ElementTree.parse(file).iter("pool"), None)  # <poolstate> encloses an active pool


def _pool_volume_paths(pool: str, volume: str, libvirt: str) -> list[str]:
    top = read_pool_definition(pool, libvirt)
    if top is None:
        return []
    device = top.find("source/device")
    if top.get("type") == "iscsi" and device is not None:
        target = glob.escape(device.attrib["path"])
        return glob.glob(f"/dev/disk/by-path/*-iscsi-{target}-lun-{volume.rpartition(':')[2]}")
    directory = "/dev" if top.get("type") == "mpath" else top.findtext("target/path", "")
    return [f"{directory}/{volume}"] if directory else []
