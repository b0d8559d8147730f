"""Finds out whether a shared storage is reached through the same network card as the ring. Sends nothing, and blocks.

The card is found by the route to the NFS server, or to the iSCSI or NVMe/TCP target. So the storage must be mounted first. If
no server is found, as with `rbd`, `init` chooses the long timeout on a machine without a second network.
"""

import contextlib
import ipaddress
import re
import socket
from collections.abc import Iterable
from pathlib import Path
from xml.etree import ElementTree

from corolistener.host import storage_probe
from corolistener.host.local_node import DISCARD, devices_with_address, own_addresses
from corolistener.host.resolver import resolve_ring_addresses

CLASSES = Path("/sys/class")
POOLS = Path("/etc/libvirt/storage")
ELSEWHERE = ("203.0.113.255", "2001:db8:ffff::1")
"""Addresses that are reserved for documentation, so the kernel looks up the default route for them."""
ON_DEVICES = ("gfs2", "ocfs2")
ON_A_NETWORK = re.compile(r"nfs4?|cifs|smb3|ceph|fuse(\..*)?")


def shares_link_with_ring(storages: Iterable[str], ring_address: str) -> bool:
    """Return whether one of these storages fails together with the ring's link.

    If the server of a network storage is unknown, that is certain only on a machine without another network.
    """
    ring = _network_cards_of(ring_address)
    for storage in storages:
        servers = _storage_servers(storage)
        if servers is None:
            others = (each for each in own_addresses() if not (each.is_loopback or each.is_link_local))
            if all(
                _network_cards_of(str(each)) <= ring or not _includes_hardware(_network_cards_of(str(each))) for each in others
            ):
                return True
        elif any(
            ring & _network_cards_of(_source_address_for(str(each)))
            for found in resolve_ring_addresses(servers).values()
            for each in found
        ):
            return True
    return False


def main_local_address(storages: Iterable[str]) -> str:
    """Return the local address of the route to a storage's server, or else of the default route; '' without such a route."""
    servers = [server for storage in storages for server in _storage_servers(storage) or ()]
    addresses = [str(each) for found in resolve_ring_addresses(servers).values() for each in sorted(found, key=str)]
    for source in filter(None, map(_source_address_for, (*addresses, *ELSEWHERE))):
        own = ipaddress.ip_address(source)
        if not (own.is_loopback or own.is_link_local):
            return source
    return ""


def _storage_servers(storage: str) -> list[str] | None:
    """Return the servers of a storage: [] if it needs no network, and None if they are unknown."""
    if storage.startswith("pool:"):
        return _pool_servers(storage.removeprefix("pool:"))
    if not storage.startswith("/"):
        return None
    mount = storage_probe.mount_of(storage)
    if storage_probe.is_device_path(storage) or mount.kind in ON_DEVICES:
        return _block_target_addresses()
    if mount.idle or storage_probe.missing_mount_point(storage_probe.resolve_local_links(storage)):
        return None
    addresses = [each.removeprefix("addr=") for each in mount.options if each.startswith("addr=")]
    return addresses or (None if ON_A_NETWORK.fullmatch(mount.kind) else [])


def _pool_servers(name: str) -> list[str] | None:
    try:
        pool = ElementTree.parse(POOLS / f"{name}.xml")
    except (OSError, ValueError, ElementTree.ParseError):
        return None
    hosts = [each.get("name", "") for each in pool.iterfind("source/host")]
    path = pool.findtext("target/path", "")
    return hosts or (_storage_servers(path) if path.startswith("/") else None)


def _block_target_addresses() -> list[str]:
    """Return the addresses of all iSCSI and NVMe/TCP targets. Any shared block device may lie on them."""
    found = []
    with contextlib.suppress(OSError):
        found += [each.read_text().strip() for each in CLASSES.glob("iscsi_connection/*/persistent_address")]
    with contextlib.suppress(OSError):
        controllers = (each for each in CLASSES.glob("nvme/*") if (each / "transport").read_text().strip() == "tcp")
        found += [at for each in controllers for at in re.findall(r"\btraddr=([^,\s]+)", (each / "address").read_text())]
    return found


def _source_address_for(server: str) -> str:
    """Return the local address from which the kernel would reach this server; '' if it has no route."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in server else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((server, DISCARD))  # for UDP, this only looks the route up
            return str(probe.getsockname()[0]).partition("%")[0]
    except OSError:
        return ""


def _network_cards_of(address: str) -> set[str]:
    """Return the lowest devices below a local address: the ports of its bridge, VLAN or bond."""
    return {card for device in (devices_with_address(address) if address else ()) for card in _lowest_devices(device)}


def _lowest_devices(device: str) -> set[str]:
    below = [each.name.removeprefix("lower_") for each in (CLASSES / "net" / device).glob("lower_*")]
    return {card for each in below for card in _lowest_devices(each)} or {device}


def _includes_hardware(cards: Iterable[str]) -> bool:
    """Return whether one of these devices is hardware. libvirt's own bridge, for example, leads to no storage."""
    return any((CLASSES / "net" / each / "device").exists() for each in cards)
