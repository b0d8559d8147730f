"""Finds this machine in the nodelist: the node whose ring address is on one of the machine's interfaces. Blocks."""

import contextlib
import ipaddress
import re
import socket
import time
from collections.abc import Iterable
from pathlib import Path

import netifaces

from corolistener.coroconf.facts import NodeFacts
from corolistener.host.resolver import Found, parse_ip_address, resolve_ring_addresses
from corolistener.ids import NodeId

ARP_TABLE = Path("/proc/net/arp")
ARP_COMPLETE = 0x2
ARP_S = 1.0
DISCARD = 9
"""The UDP port of the discard service (RFC 863)."""

GUEST_PORT = re.compile(r"(vnet|tap|vif|veth|fwpr|fwln|macvtap)")
"""How libvirt, Xen, LXC, Docker and Proxmox begin the names of the ports that lead to guests."""


def own_addresses() -> Found:
    """Every address on this machine's interfaces."""
    families = (netifaces.InterfaceType.AF_INET, netifaces.InterfaceType.AF_INET6)
    found = [netifaces.ifaddresses(name).get(family) or [] for name in netifaces.interfaces() for family in families]
    return frozenset(address for entries in found for entry in entries if (address := parse_ip_address(entry.get("addr", ""))))


def devices_with_address(address: str) -> tuple[str, ...]:
    """Return the names of the local devices that have this IP address."""
    wanted = ipaddress.ip_address(address)
    family = netifaces.InterfaceType.AF_INET if wanted.version == 4 else netifaces.InterfaceType.AF_INET6
    found = {name: netifaces.ifaddresses(name).get(family) or [] for name in netifaces.interfaces()}
    return tuple(
        sorted(
            name for name, entries in found.items() if any(parse_ip_address(each.get("addr", "")) == wanted for each in entries)
        )
    )


def is_arp_answered(address: str, within_s: float = ARP_S) -> bool:
    """Whether another machine in this network answers an ARP request for this address. Always False for IPv6."""
    if ipaddress.ip_address(address).version != 4:
        return False
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sending:
        sending.sendto(b"", (address, DISCARD))  # sending makes the kernel issue an ARP request for the address
    end = time.monotonic() + within_s
    while not (found := _is_in_arp_table(address)) and time.monotonic() < end:
        time.sleep(0.05)
    return found


def _is_in_arp_table(address: str) -> bool:
    rows = [line.split() for line in ARP_TABLE.read_text().splitlines()[1:]]
    return any(row[0] == address and int(row[2], 16) & ARP_COMPLETE for row in rows)


def find_own_node_id(nodes: Iterable[NodeFacts], own: Found | None = None) -> NodeId | None:
    """Return the id of the first node whose ring address belongs to this machine, or None.

    Host names are resolved only if no literal IP address matches.
    """
    here = own_addresses() if own is None else own
    listed = tuple(nodes)
    for node in listed:
        if here & {parse_ip_address(address) for address in node.addresses}:
            return node.nodeid
    found = resolve_ring_addresses([address for node in listed for address in node.addresses])
    return next((node.nodeid for node in listed if any(here & found[address] for address in node.addresses)), None)
