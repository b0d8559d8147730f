"""Finds the IP addresses at which the VM witness pings a VM. Names and addresses come from users and guests."""

import re
import socket
from collections.abc import Iterable, Mapping, Sequence

from corolistener.core.model.addresses import MOST
from corolistener.host import resolver

HOST_NAME = re.compile(r"(?:[A-Za-z0-9_][A-Za-z0-9_-]{0,62}\.)*[A-Za-z][A-Za-z0-9_-]{0,62}\.?")
"""The last label begins with a letter, because the resolver reads a name such as 101 or 0x7f as an address."""


def pingable_addresses(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the texts that are IP addresses and can belong to a single other machine, IPv4 first."""
    found = {address for text in texts if (address := resolver.parse_ip_address(text)) is not None}
    kept = (it for it in found if not (it.is_loopback or it.is_link_local or it.is_multicast or it.is_reserved))
    return tuple(str(each) for each in sorted(kept, key=lambda it: (it.version, int(it))) if not each.is_unspecified)[:MOST]


def resolve_vm_addresses(told: Mapping[str, Sequence[str]], within_s: float = resolver.LOOK_UP_S) -> dict[str, tuple[str, ...]]:
    """Return the addresses of each VM: those in `told`, else those of its name. Blocks for at most `within_s`.

    This node's own addresses are omitted, because they would answer whatever the VM does.
    """
    found = {name: pingable_addresses(addresses) for name, addresses in told.items()}
    named = resolver.resolve_uncached([name for name in found if not found[name] and HOST_NAME.fullmatch(name)], within_s)
    found |= {name: pingable_addresses(map(str, addresses)) for name, addresses in named.items()}
    return {name: tuple(each for each in addresses if not _is_own_address(each)) for name, addresses in found.items()}


def _is_own_address(address: str) -> bool:
    """Whether the route to an address starts at the same address. Connecting a UDP socket sends nothing."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 9))
            return bool(probe.getsockname()[0] == address)
    except OSError:
        return False
