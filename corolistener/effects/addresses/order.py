"""Rules for ordering the node's addresses so that the cloud IP is not used as a source address.

Linux takes the source address of an IPv4 connection from the matching subnet route. That source is the address for which the
kernel created the route. If no such route matches, Linux uses the first address of the device. If a device has two addresses in
the same subnet, the later address is secondary. A secondary address creates no route, and is removed together with the primary
address unless promote_secondaries is set.

So if the node has its own address in the cloud IP's subnet, the cloud IP is added as a secondary address. Otherwise the cloud
IP is added as /32 (ALONE). If the node later gets its own address in that subnet, that address can then be primary. IPv6
addresses have no such order. An IPv6 cloud IP is marked as deprecated, which also prevents its use as a source address.

With `arp_ignore=2`, a /32 answers no ARP. The alternatives are worse: a later correction of the order would leave the node's
address secondary meanwhile, a permanent /32 would break `ip addr del` with the configured mask, and scope `link` would hide the
address from scripts.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

# linux/if_addr.h: IFA_F_SECONDARY, IFA_F_DADFAILED
SECONDARY = 0x01
DUPLICATE = 0x08
GLOBAL = 0  # linux/rtnetlink.h: RT_SCOPE_UNIVERSE
IPV4_BYTES = 4
ALONE = 32


@dataclass(frozen=True, slots=True)
class Address:
    """An IP address (`raw`) on the device `index`. A device can have the same address with several prefix lengths.

    `peer`: the other end of a point-to-point address. In that case `peer` determines the subnet. For other
    addresses, `peer` equals `raw`.
    """

    index: int
    raw: bytes
    prefix: int
    peer: bytes

    def covers_subnet_of(self, other: "Address") -> bool:
        """Return whether the subnet of this address contains the subnet of the other address."""
        if len(self.peer) != len(other.peer) or self.prefix > other.prefix:
            return False
        host_bits = 8 * len(self.peer) - self.prefix
        return int.from_bytes(self.peer) >> host_bits == int.from_bytes(other.peer) >> host_bits


class Traits(NamedTuple):
    """The kernel's flags (IFA_F_…) and scope (RT_SCOPE_…) of an address."""

    flags: int = 0
    scope: int = GLOBAL


Addresses = Mapping[Address, Traits]
"""All addresses of a machine, in the kernel's order."""


def is_primary_of_subnet(address: Address, traits: Traits) -> bool:
    """Whether this is the primary IPv4 address of a subnet. Removing a primary address can also remove its secondaries."""
    alone = address.prefix == ALONE and address.peer == address.raw
    return len(address.raw) == IPV4_BYTES and not traits.flags & SECONDARY and not alone


def required_prefix_length(there: Addresses, cloud: Address) -> int:
    """The prefix length with which the cloud IP must be added. `cloud` has the configured length.

    An IPv4 cloud IP keeps the configured length only if the device has a global address in the same subnet. Otherwise the
    length is /32. The scope matters because the kernel refuses addresses of different scopes in one subnet of a device.
    """
    if len(cloud.raw) != IPV4_BYTES:
        return cloud.prefix
    joins = any(
        (each.index, each.prefix, traits.scope) == (cloud.index, cloud.prefix, GLOBAL)
        for each, traits in there.items()
        if each.raw != cloud.raw and each.covers_subnet_of(cloud)
    )
    return cloud.prefix if joins else ALONE


def has_subnet_route(there: Addresses, cloud: Address) -> bool:
    """Whether an address of the node provides the route to the subnet of the cloud IP."""
    return any(
        each.index == cloud.index or each.prefix == cloud.prefix
        for each in there
        if each.raw != cloud.raw and each.covers_subnet_of(cloud)
    )


def is_misplaced(there: Addresses, cloud: Address) -> bool:
    """Whether the cloud IP must be re-added, because its position, prefix length or flags on the device are wrong."""
    ours = {each: traits for each, traits in there.items() if (each.index, each.raw) == (cloud.index, cloud.raw)}
    if not ours or len(cloud.raw) != IPV4_BYTES:
        return any(traits.flags & DUPLICATE for traits in ours.values())
    here = [each for each in there if each.index == cloud.index and len(each.raw) == IPV4_BYTES]
    if here[0] in ours and len(here) > len(ours):
        return True
    return _has_wrong_prefix(there, cloud, ours)


def _has_wrong_prefix(there: Addresses, cloud: Address, ours: Addresses) -> bool:
    """Whether the cloud IP has the wrong prefix length. `ours` contains the cloud IP's entries on the device."""
    if all(each.prefix == ALONE for each in ours):
        return required_prefix_length(there, cloud) != ALONE
    routed = [each for each, traits in ours.items() if not traits.flags & SECONDARY and each.prefix != ALONE]
    return any(each.prefix == cloud.prefix or has_subnet_route(there, each) for each in routed)
