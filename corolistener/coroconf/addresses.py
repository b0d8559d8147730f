"""Parses ring addresses: determines the address family, normalizes the notation, and detects addresses unusable for a node."""

import re
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address

HOST_NAME = re.compile(r"[A-Za-z0-9._-]+")
NUMBER = "(0[xX][0-9a-fA-F]+|[0-9]+)"
NUMERIC = re.compile(rf"[0-9.]+|{NUMBER}(\.{NUMBER})*")
"""Matches text that the C library reads as an IPv4 address, in any notation: 10.9.0.2, 10.9.2, 0x0a090002, 012.9.0.2."""
THIS_NETWORK = IPv4Network("0.0.0.0/8")
BROADCAST = IPv4Address("255.255.255.255")
LOOPBACK_NAMES = frozenset(("localhost", "localhost.localdomain", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"))

Address = IPv4Address | IPv6Address


def family(text: str) -> str:
    """Return the address family as corosync determines it: "IPv4" or "IPv6"; "" for a host name."""
    if ":" in text:
        return "IPv6"
    return "IPv4" if NUMERIC.fullmatch(text) else ""


def parsed(text: str) -> Address | None:
    """Return the IP address without its zone; None for a host name. An IPv4-mapped address (::ffff:10.9.0.2) becomes IPv4."""
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def is_valid(text: str) -> bool:
    """Whether the text is an IP address or a host name. Does not resolve names, because that depends on the machine."""
    if not family(text):
        return HOST_NAME.fullmatch(text) is not None
    return parsed(text) is not None and ("%" not in text or ":" in text)


def meaning(text: str) -> str:
    """Return a canonical form, which is the same for all notations of one address or host name."""
    return str(parsed(text) or text.lower().rstrip("."))


def is_loopback(text: str) -> bool:
    """Return whether the text is a loopback address, or a well-known loopback name such as localhost."""
    address = parsed(text)
    return meaning(text) in LOOPBACK_NAMES if address is None else address.is_loopback


def unfit(text: str) -> str:
    """Return the reason why this address cannot be a node's ring address, or "" if the address is usable."""
    address = parsed(text)
    if address is None:
        return ""
    if "%" in text:
        return "the part after % names a device, which differs between machines: use an address without %"
    if address.is_multicast:
        return "a multicast address belongs to a group, not to a node: write the node's own address"
    if address == BROADCAST:
        return "the broadcast address belongs to all nodes: write the node's own address"
    if address.is_unspecified or (isinstance(address, IPv4Address) and address in THIS_NETWORK):
        return "this is a wildcard address: use the address at which the other nodes reach this node"
    return ""
