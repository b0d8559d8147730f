"""Caches the network devices and addresses that the kernel reports, and adds or removes addresses.

Notifications and answers use separate sockets. On a shared socket, a notification that another program caused could have our
sequence number and be mistaken for our answer. Lookups read cached data, so a caller that needs the newest state must call
`process_notifications` first. The kernel queues the notification of a change before acknowledging the request. The exception is
a new IPv6 address, which may be reported later.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from pyroute2 import AsyncIPRoute, IPRSocket, NetlinkError
from pyroute2.netlink.rtnl import RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR, RTMGRP_LINK

from corolistener.effects.addresses import order
from corolistener.effects.addresses.changes import Changes, Verb
from corolistener.effects.addresses.frames import Ip
from corolistener.effects.addresses.order import Address, Traits

GROUPS = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR
QUEUE_BYTES = 4 << 20
UP = 0x1
UP_AND_RUNNING = 0x1 | 0x40
ETHERNET = 1
BONDING_FAILOVER = 3  # linux/if_link.h: IFLA_EVENT_BONDING_FAILOVER
RETRY_S = 0.5


@dataclass(frozen=True, slots=True)
class Link:
    """A network device. `mac` is empty if the device is not Ethernet.

    - `kind`: the driver of a virtual device, such as "bridge"; '' for hardware.
    - `master`: the index of the bridge or bond that has this device as a port, or 0.
    - `parent`: the index of the device below a VLAN, or of the peer of a veth; 0 if it is not in this namespace.
    """

    index: int
    name: str
    mac: bytes
    running: bool
    up: bool = True
    kind: str = ""
    master: int = 0
    parent: int = 0


class Links:
    """All devices and addresses of this network namespace. `changed` is called after each batch of notifications."""

    def __init__(self, changed: Callable[[], None]) -> None:
        self._changed = changed
        self._links: dict[int, Link] = {}
        self._addresses: dict[Address, Traits] = {}
        self._refreshing: asyncio.Task[None] | None = None
        self._lost = False
        self._changes = Changes()
        self.failovers = 0
        """The number of times that a bond has changed its active port."""

    async def open(self) -> None:
        """Open the sockets and read the current state. Raises OSError or NetlinkError if netlink is not available."""
        self._news = IPRSocket(rcvbuf=QUEUE_BYTES)
        self._news.bind(groups=GROUPS)
        self._news.socket.setblocking(False)
        self._changes.open()
        await self._load_from_kernel()
        asyncio.get_running_loop().add_reader(self._news.fileno(), self.process_notifications)

    async def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._news.fileno())
        if self._refreshing:
            self._refreshing.cancel()
        self._news.close()
        self._changes.close()

    def find_by_name(self, name: str) -> Link | None:
        """Return the device with this name or alternative name, or None if no such device exists."""
        for link in self._links.values():
            if link.name == name:
                return link
        try:
            return self._links.get(socket.if_nametoindex(name))
        except OSError:
            return None

    def all_devices(self) -> Iterable[Link]:
        """Return all devices."""
        return self._links.values()

    def find_by_index(self, index: int) -> Link | None:
        """Return the device with this index, or None if it no longer exists."""
        return self._links.get(index)

    def is_own_mac(self, mac: bytes) -> bool:
        """Return whether this MAC address belongs to a device of this machine."""
        return any(link.mac == mac for link in self._links.values())

    def prefix_lengths(self, link: Link, ip: Ip) -> list[int]:
        """Return the prefix lengths with which `ip` is configured on the device. Empty if the device does not have `ip`."""
        return sorted(each.prefix for each in self.entries_for_ip(ip) if each.index == link.index)

    def entries_for_ip(self, ip: Ip) -> set[Address]:
        """Return all entries for `ip` on this machine, on any device and with any prefix length."""
        return {each for each in self._addresses if each.raw == ip.packed}

    def is_misplaced(self, link: Link, ip: Ip, prefix: int) -> bool:
        """Return whether the cloud IP must be re-added, so that it is listed after the node's own addresses (see `order`)."""
        return order.is_misplaced(self._addresses, _ordinary_address(link, ip, prefix))

    def place_cloud_ip(self, link: Link, ip: Ip, prefix: int) -> bool:
        """Add the cloud IP to a device, ordered after the node's own addresses. `prefix` is the configured prefix length.

        Returns False if the address was already placed correctly. Raises OSError with the kernel's message.
        """
        there = {each for each in self.entries_for_ip(ip) if each.index == link.index}
        if there and not self.is_misplaced(link, ip, prefix):
            added = self.add_address(link, ip, min(each.prefix for each in there))
        else:
            right = order.required_prefix_length(self._addresses, _ordinary_address(link, ip, prefix))
            # An IPv4 address can exist with two prefix lengths at once. Removing the old entry last avoids a gap.
            last = {each for each in there if ip.version == 4 and each.prefix != right}
            for each in there - last:
                self.remove_address(link, ip, each.prefix, each.peer)
            added = self.add_address(link, ip, right)
            for each in last:
                self.remove_address(link, ip, each.prefix, each.peer)
        self.ensure_subnet_route(link, ip, prefix)
        return added

    def ensure_subnet_route(self, link: Link, ip: Ip, prefix: int) -> None:
        """Add a route to the cloud IP's subnet, unless an address of the node already provides that route.

        Raises OSError with the kernel's message.
        """
        cloud = _ordinary_address(link, ip, prefix)
        if ip.version == 4 and prefix != order.ALONE and not order.has_subnet_route(self._addresses, cloud):
            try:
                self._changes.add_subnet_route(link.index, ip, prefix)
            except OSError as refused:
                if refused.errno not in (errno.EEXIST, errno.ENETDOWN):  # ENETDOWN: retried once the device comes up
                    raise

    def add_address(self, link: Link, ip: Ip, prefix: int) -> bool:
        """Add an address to a device. Returns False if it already existed. Raises OSError with the kernel's message."""
        added = True
        try:
            self._changes.change_address(Verb.ADD, link.index, ip, prefix)
        except OSError as refused:
            if refused.errno != errno.EEXIST:
                raise
            added = False
            if ip.version == 6:  # another program may have added the address without marking it as deprecated
                self._changes.change_address(Verb.CHANGE, link.index, ip, prefix)
        self._addresses.setdefault(_ordinary_address(link, ip, prefix), Traits())
        return added

    def remove_address(self, link: Link, ip: Ip, prefix: int, peer: bytes = b"") -> bool:
        """Remove an address from a device, and keep all other addresses. `peer` (see `Address`) defaults to `ip`.

        Returns False if the address was not on the device. Raises OSError with the kernel's message.
        """
        address = Address(link.index, ip.packed, prefix, peer or ip.packed)
        removed = True
        try:
            if order.is_primary_of_subnet(address, self._addresses.get(address, Traits())):
                self._changes.enable_promote_secondaries(link.index)
            self._changes.change_address(Verb.REMOVE, link.index, ip, prefix, peer)
        except OSError as refused:
            if refused.errno not in (errno.EADDRNOTAVAIL, errno.ENODEV):
                raise
            removed = False
        self._addresses.pop(address, None)
        return removed

    def process_notifications(self) -> None:
        """Process all notifications that have arrived. Never waits."""
        news = False
        while batch := self._receive_notifications():
            news = True
            for message in batch:
                self._apply_notification(message)
        if news:
            self._changed()

    def _receive_notifications(self) -> list[Any]:
        try:
            return list(self._news.get())
        except BlockingIOError:
            return []
        except OSError:  # ENOBUFS: we read too slowly, and notifications were lost
            self._lost = True
            if self._refreshing is None:
                self._refreshing = asyncio.get_running_loop().create_task(self._reload_after_loss())
            return []

    def _apply_notification(self, message: Any) -> None:
        event = dict.get(message, "event")  # message.get("event") would return the attribute IFLA_EVENT if present
        if event in ("RTM_NEWLINK", "RTM_DELLINK"):
            if message["family"] != socket.AF_UNSPEC:
                return  # AF_BRIDGE: the device has only joined or left a bridge, and still exists
            self._links.pop(message["index"], None)
            if event == "RTM_NEWLINK":
                self._links[message["index"]] = _parse_link(message)
                self.failovers += message.get_attr("IFLA_EVENT") == BONDING_FAILOVER
        elif event == "RTM_DELADDR":
            self._addresses.pop(_parse_address(message)[0], None)
        elif event == "RTM_NEWADDR":
            address, traits = _parse_address(message)
            if self._addresses.get(address, traits).flags & ~traits.flags & order.SECONDARY:
                del self._addresses[address]  # the kernel has promoted the address: it is now the last primary address
            self._addresses[address] = traits

    async def _load_from_kernel(self) -> None:
        async with AsyncIPRoute(groups=0) as kernel:
            links = [_parse_link(message) async for message in await kernel.link("dump")]
            addresses = [_parse_address(message) async for message in await kernel.addr("dump")]
        self._links = {link.index: link for link in links}
        self._addresses = dict(addresses)

    async def _reload_after_loss(self) -> None:
        """Reload all devices and addresses. Retries until a dump succeeds and no notification is lost during the dump."""
        while self._lost:
            self._lost = False
            try:
                await self._load_from_kernel()
            except (NetlinkError, OSError):
                self._lost = True
                await asyncio.sleep(RETRY_S)
            self.process_notifications()
        self._refreshing = None
        self._changed()


def _parse_link(message: Any) -> Link:
    text = message.get("address") if message["ifi_type"] == ETHERNET else None
    mac = bytes.fromhex(text.replace(":", "")) if text else b""
    running = message["flags"] & UP_AND_RUNNING == UP_AND_RUNNING
    kind = message.get_nested("IFLA_LINKINFO", "IFLA_INFO_KIND") or ""
    master = message.get_attr("IFLA_MASTER") or 0
    parent = (message.get_attr("IFLA_LINK") or 0) if message.get_attr("IFLA_LINK_NETNSID") is None else 0
    return Link(message["index"], message.get("ifname") or "", mac, running, bool(message["flags"] & UP), kind, master, parent)


def _ordinary_address(link: Link, ip: Ip, prefix: int) -> Address:
    """Build an ordinary (not point-to-point) Address."""
    return Address(link.index, ip.packed, prefix, ip.packed)


def _parse_address(message: Any) -> tuple[Address, Traits]:
    peer = message.get("address") or message.get("local") or ""
    text = message.get("local") or peer
    family = message["family"]
    known = text and family in (socket.AF_INET, socket.AF_INET6)
    raws = [socket.inet_pton(family, each) if known else b"" for each in (text, peer)]
    return Address(message["index"], raws[0], message["prefixlen"], raws[1]), Traits(message["flags"], message["scope"])
