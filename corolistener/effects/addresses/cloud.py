"""Performs the actions of lane `address`: adds the cloud IP to its network device, or removes the IP."""

import asyncio
import contextlib
import errno
from collections.abc import Callable, Iterable
from ipaddress import ip_address

from pyroute2 import NetlinkError

from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.actions import AnnounceAddress, DropAddress, HoldAddress
from corolistener.core.protocol.events import (
    AddressAppeared,
    AddressConflict,
    AddressGone,
    DeviceCame,
    Event,
    Outcome,
    Result,
)
from corolistener.effects.addresses.frames import Ip, announcement_frame
from corolistener.effects.addresses.links import Link, Links
from corolistener.effects.addresses.order import Address
from corolistener.effects.addresses.uplinks import Uplinks
from corolistener.effects.addresses.watch import Watch
from corolistener.effects.addresses.wire import Speaker
from corolistener.errors import EffectError

ASK_MS = 10_000
REMEDIES = {
    errno.EPERM: "the daemon needs CAP_NET_ADMIN and CAP_NET_RAW",
    errno.ENODEV: "the device has just disappeared",
    errno.EACCES: "is IPv6 switched off on the device (disable_ipv6)?",
}

AddressAction = HoldAddress | AnnounceAddress | DropAddress


class Addresses:
    """Holds the cloud IP, announces it, and reports changes to its state.

    - `cloud`: the configured address. A HoldAddress action with a different address replaces this setting.
    - `uplinks`: reports the devices that do not reach the network, once it is configured.
    - `observe`: the callback for events. DeviceCame and AddressAppeared can be reported at any time. AddressConflict and
      AddressGone are reported only while the address is held. AddressGone is reported once, and the address then no longer
      counts as held.

    If `is_on_this_machine` finds the address already on a device, the address counts as held only after the next HoldAddress.
    In the kernel's address list, a held address always comes after the node's own addresses (see `order`).
    """

    def __init__(self, cloud: CloudAddress | None, observe: Callable[[Event], None], ask_ms: int = ASK_MS) -> None:
        self._cloud = cloud
        self._observe = observe
        self._links = Links(self._on_links_changed)
        self.uplinks = Uplinks(self._links, observe)
        self._speaker = Speaker()
        self._announcer = Announcer(self._speaker, self._cloud_device)
        self._watch = Watch(self._speaker, self._cloud_device, self._links.is_own_mac, self._on_conflict, ask_ms)
        self._held: CloudAddress | None = None
        self._last: Link | None = None
        self._failovers = 0
        self._known: set[Address] = set()
        """The devices and prefix lengths that the configured address had at the last check."""

    async def open(self) -> None:
        """Open all sockets and read the current state. Raises EffectError if the kernel refuses."""
        try:
            self._speaker.open()
            self._watch.open()
            await self._links.open()
        except (OSError, NetlinkError) as error:
            raise EffectError("open", _describe_error(error)) from error
        self._last = self._cloud_device()
        self._known = self._cloud_ip_entries()

    async def close(self) -> None:
        """Stop announcing the cloud IP, and stop watching for conflicts. The address is not removed from its device."""
        self._announcer.cancel()
        self._watch.close()
        self._speaker.close()
        await self._links.close()

    def configure(self, cloud: CloudAddress | None) -> None:
        """Apply a new setting for the cloud IP. If the old address is held, it stays on its device until it is dropped."""
        if cloud != self._cloud:
            self._cloud = cloud
            self._known = set()
            self._last = self._cloud_device()
            self._on_links_changed()

    async def is_on_this_machine(self, address: CloudAddress) -> bool:
        """Whether the address is on this machine, on any device and with any prefix length."""
        self._links.process_notifications()
        return bool(self._links.entries_for_ip(ip_address(address.ip)))

    def held_prefix(self) -> int | None:
        """Return the prefix length with which this node holds the address, if it does. It may be 32 (see `order`)."""
        link = self._cloud_device()
        if self._held is None or link is None:
            return None
        return min(self._links.prefix_lengths(link, ip_address(self._held.ip)), default=None)

    async def perform(self, action: AddressAction) -> Outcome:
        """Carry out one action of lane `address`, without waiting. Raises EffectError with the kernel's error message."""
        self._links.process_notifications()
        name = type(action).__name__
        try:
            match action:
                case HoldAddress():
                    self._cloud = action.address
                    return self._add_and_announce(self._require_device(name, action.address), action.address)
                case AnnounceAddress():
                    return self._announce_address(self._require_device(name, action.address), action.address)
                case DropAddress():
                    return self._drop_address(action.address)
        except OSError as error:
            raise EffectError(name, f"{action.address.ip} on {action.address.device}: {_describe_error(error)}") from error
        finally:
            self._last = self._cloud_device()
            self._known = self._cloud_ip_entries()

    def _add_and_announce(self, link: Link, address: CloudAddress) -> Outcome:
        ip = ip_address(address.ip)
        added = self._links.place_cloud_ip(link, ip, address.prefix)
        self._held = address
        silent = self._announcer.start_announcing(ip)
        self._watch.start_watching(ip)
        facts = [] if added else [("kept", "yes")]
        facts += [("prefix", str(prefix)) for prefix in self._links.prefix_lengths(link, ip)[:1] if prefix != address.prefix]
        facts += [("unannounced", silent)] if silent else []
        elsewhere = self._remove_entries(each for each in self._links.entries_for_ip(ip) if each.index != link.index)
        return Outcome(Result.DONE, facts=(*facts, *_removed_from_facts(elsewhere)))

    def _announce_address(self, link: Link, address: CloudAddress) -> Outcome:
        ip = ip_address(address.ip)
        if not self._links.prefix_lengths(link, ip):
            raise EffectError("AnnounceAddress", f"{ip} is not on {link.name}: announcing it would misdirect traffic")
        if silent := self._announcer.start_announcing(ip):
            raise EffectError("AnnounceAddress", f"{ip} on {link.name}: {silent}")
        return Outcome(Result.DONE)

    def _drop_address(self, address: CloudAddress) -> Outcome:
        """Remove the address from every device. The removal is intentional, so no AddressGone is reported."""
        ip = ip_address(address.ip)
        self._held = None
        self._announcer.cancel()
        self._watch.stop_watching()
        there = self._links.entries_for_ip(ip)
        link = self._links.find_by_name(address.device)
        if link and ip.version == 6:
            # The kernel reports new IPv6 addresses with a delay, so the address may exist although it is not in our cache.
            there.add(Address(link.index, ip.packed, address.prefix, ip.packed))
        removed = self._remove_entries(there)
        elsewhere = [each for each in removed if link is None or each.index != link.index]
        return Outcome(Result.DONE, facts=_removed_from_facts(elsewhere) if removed else (("absent", "yes"),))

    def _remove_entries(self, there: Iterable[Address]) -> list[Link]:
        """Remove the given address entries from their devices. Returns the devices from which an entry was actually removed."""
        removed = []
        for each in sorted(there, key=lambda each: (each.index, each.prefix)):
            link = self._links.find_by_index(each.index)
            if link and self._links.remove_address(link, ip_address(each.raw), each.prefix, each.peer):
                removed.append(link)
        return removed

    def _cloud_ip_entries(self) -> set[Address]:
        return self._links.entries_for_ip(ip_address(self._cloud.ip)) if self._cloud else set()

    def _cloud_device(self) -> Link | None:
        cloud = self._held or self._cloud
        return self._links.find_by_name(cloud.device) if cloud else None

    def _require_device(self, action: str, address: CloudAddress) -> Link:
        link = self._links.find_by_name(address.device)
        if link is None:
            raise EffectError(action, f"device {address.device} does not exist")
        return link

    def _on_links_changed(self) -> None:
        """Compare the current devices and addresses with the previous state, and handle the differences.

        States are compared because individual kernel notifications can be lost (see `Links`).
        """
        now = self._cloud_device()
        was = self._last
        self._last = now
        failed_over = self._links.failovers != self._failovers
        self._failovers = self._links.failovers
        if self._held:
            self._check_held_address(self._held, now)
        if now and (was is None or was.index != now.index):
            self._observe(DeviceCame())
        elif self._held and now and (was != now or failed_over) and now.running:
            # Announce the address again, because the cable was reconnected, a bridge took the MAC of a new port, or a bond
            # failed over. The kernel does not announce the addresses of a bridge on top of a bond.
            self._announcer.start_announcing(ip_address(self._held.ip))
        there = self._cloud_ip_entries()
        known = self._known
        self._known = there
        for each in there - known:
            link = self._links.find_by_index(each.index)
            if link and not (self._held and self._held == self._cloud and link == now):
                self._observe(AddressAppeared(link.name, each.prefix))
        self.uplinks.report_changed_faults()

    def _check_held_address(self, held: CloudAddress, link: Link | None) -> None:
        """Make sure that the cloud IP is listed after the node's own addresses. Report AddressGone if the IP is missing."""
        ip = ip_address(held.ip)
        if link and self._links.prefix_lengths(link, ip):
            with contextlib.suppress(OSError):  # if re-adding the address fails, the code below reports it as gone
                if self._links.is_misplaced(link, ip, held.prefix):
                    self._links.place_cloud_ip(link, ip, held.prefix)
                else:
                    self._links.ensure_subnet_route(link, ip, held.prefix)
        if link is None or not self._links.prefix_lengths(link, ip):
            self._held = None
            self._announcer.cancel()
            self._watch.stop_watching()
            self._observe(AddressGone())

    def _on_conflict(self, mac: str) -> None:
        self._observe(AddressConflict(mac))


def _removed_from_facts(links: Iterable[Link]) -> tuple[tuple[str, str], ...]:
    names = ",".join(link.name for link in links)
    return (("removed_from", names),) if names else ()


def _describe_error(error: OSError | NetlinkError) -> str:
    """The kernel's error message, with a remedy if one is known."""
    code = error.errno if isinstance(error, OSError) else error.code
    words = (isinstance(error, OSError) and error.strerror) or str(error)
    remedy = REMEDIES.get(code or 0, "")
    return f"{words}: {remedy}" if remedy else words


# -- Announces an IP address on the network three times, because some machines may miss the first frame.


AGAIN_MS = (100, 1000)
"""Delays in ms after which an announcement is repeated. A switch port or bridge may drop the first frame while it is still in
the learning state."""


class Announcer:
    """Sends one series of announcements at a time. `device` is called before each frame and returns the current device."""

    def __init__(self, speaker: Speaker, device: Callable[[], Link | None]) -> None:
        self._speaker = speaker
        self._device = device
        self._timers: list[asyncio.TimerHandle] = []

    def start_announcing(self, ip: Ip) -> str:
        """Start a new series of announcements for `ip`, and cancel the previous series.

        Returns "" if the first frame was sent, otherwise the reason for the failure.
        """
        self.cancel()
        loop = asyncio.get_running_loop()
        self._timers = [loop.call_later(after / 1000, self._send_announcement, ip) for after in AGAIN_MS]
        return self._send_announcement(ip)

    def cancel(self) -> None:
        """Cancel the remaining announcements."""
        while self._timers:
            self._timers.pop().cancel()

    def _send_announcement(self, ip: Ip) -> str:
        link = self._device()
        if link is None or not link.mac:
            return "not an Ethernet device" if link else "the device is gone"
        try:
            self._speaker.send_frame(announcement_frame(ip, link.mac), link.name)
        except OSError as error:
            return error.strerror or str(error)
        return ""
