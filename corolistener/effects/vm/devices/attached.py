"""Lists the disks and network ports of an instance, from its live XML."""

from collections.abc import Iterator
from typing import NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from corolistener.effects.vm.domain_xml import parse_disk_source
from corolistener.effects.vm.storages import Disk

SERVER_PORTS = {"rbd": [(3300, 3300), (6789, 7568)], "iscsi": [(3260, 3260)], "nbd": [(10809, 10809)]}
"""The default TCP ports of each protocol, as ranges. Ceph's OSDs begin at 6800."""


class Drive(NamedTuple):
    """A disk to which the VM writes.

    - `alias`: its name in libvirt's events.
    - `ports`: the TCP ports of its servers, as ranges, if QEMU itself connects to them.
    """

    disk: Disk
    alias: str
    ports: tuple[tuple[int, int], ...] = ()


class Port(NamedTuple):
    """The host's end of a network card.

    - `bridge`: the bridge that must have the port; '' for a port without one, such as a macvtap.
    - `plain`: False if the port has settings in its bridge, which only libvirt can restore.
    """

    name: str
    bridge: str
    plain: bool


class Attached(NamedTuple):
    drives: tuple[Drive, ...] = ()
    ports: tuple[Port, ...] = ()


def parse_attached_devices(xml: str) -> Attached:
    """Parse an instance's XML. Raises ElementTree.ParseError or ValueError if it is invalid."""
    top = ElementTree.fromstring(xml)
    return Attached(tuple(_parse_writable_drives(top)), tuple(_parse_network_ports(top)))


def _child_attribute(element: Element, tag: str, key: str) -> str:
    found = element.find(tag)
    return "" if found is None else found.get(key, "")


def _parse_writable_drives(top: Element) -> Iterator[Drive]:
    for each in top.iterfind("devices/disk"):
        source = each.find("source")
        if source is None or each.find("readonly") is not None or each.get("device") in ("cdrom", "floppy"):
            continue
        disk = parse_disk_source(_child_attribute(each, "target", "dev"), each.get("type", "file"), source)
        yield Drive(disk, _child_attribute(each, "alias", "name"), _server_ports(source))


def _server_ports(source: Element) -> tuple[tuple[int, int], ...]:
    usual = SERVER_PORTS.get(source.get("protocol", ""))
    if usual is None or any(host.get("transport", "tcp") != "tcp" for host in source.iterfind("host")):
        return ()
    named = [int(host.get("port", "")) for host in source.iterfind("host[@port]")]
    return (*usual, *((port, port) for port in named))


def _parse_network_ports(top: Element) -> Iterator[Port]:
    for each in top.iterfind("devices/interface"):
        name = _child_attribute(each, "target", "dev")
        if name and each.get("type") in ("bridge", "network", "direct"):
            plain = all(each.find(tag) is None for tag in ("virtualport", "vlan", "port[@isolated='yes']"))
            yield Port(name, _child_attribute(each, "source", "bridge"), plain)
