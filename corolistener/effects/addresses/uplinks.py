"""Finds the network devices that do not reach the network, and reports each change to the core.

A device's own carrier does not show that. The tap device of any VM keeps the carrier of a bridge up, and a bond without link
monitoring never loses its carrier. So the devices below a bridge, bond or VLAN are examined too.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable

from corolistener.core.protocol.events import UplinksChanged
from corolistener.effects.addresses import echo
from corolistener.effects.addresses.links import Link, Links
from corolistener.host.local_node import GUEST_PORT

JOINING = ("bridge", "bond", "team")
STACKED = ("vlan", "macvlan", "ipvlan")
DEVICES_MOST = 64
"""Maximum number of reported devices."""
BRIDGES_MOST = 256
"""Maximum number of reported bridges with a card, and of those without."""
DEPTH_MOST = 8
ECHO_S = 0.5
ECHO_MISSES = 5
"""The interval of the echo requests to `[cloud] probe`, and how many in a row must stay unanswered."""


def _may_lead_to_other_machines(port: Link) -> bool:
    """Return whether a port may lead to other machines. A veth does so only if its peer is in another namespace."""
    if port.kind in ("tun", "dummy") or (port.kind in ("", "veth", "macvtap") and GUEST_PORT.match(port.name)):
        return False
    return port.kind != "veth" or not port.parent


class Topology:
    """The network devices at one moment. `connected` has the indexes of bridges and bonds that have had an uplink before."""

    def __init__(self, links: Iterable[Link], connected: frozenset[int] = frozenset()) -> None:
        self._links = {link.index: link for link in links}
        ports = defaultdict[int, list[Link]](list)
        for link in filter(_may_lead_to_other_machines, self._links.values()):
            ports[link.master].append(link)
        # A veth beside a real uplink leads to a container.
        self._uplinks = {index: [each for each in some if each.kind != "veth"] or some for index, some in ports.items()}
        self.connected = frozenset(index for index in self._links if index in self._uplinks or index in connected)

    def device_fault(self, link: Link, depth: int = 0) -> str:
        """Return why the device does not reach the network, or ''."""
        if not link.up:
            return f"{link.name} is down"
        below = self._uplinks.get(link.index, []) if link.kind in JOINING else []
        if link.kind in STACKED and link.parent in self._links:
            below = [self._links[link.parent]]
        faults = [self.device_fault(each, depth + 1) for each in below] if depth < DEPTH_MOST else []
        if faults and all(faults):
            return ", ".join(sorted(faults))
        if link.kind in JOINING and not below and link.index in self.connected:
            return f"{link.name} has lost its uplink"
        return "" if link.running else f"{link.name} has no carrier"

    def leads_to_card(self, link: Link, depth: int = 0) -> bool:
        """Return whether the device is a card or a tunnel, or has one below it. The card may lack its carrier."""
        if depth >= DEPTH_MOST:
            return True
        if link.kind in JOINING:
            return any(self.leads_to_card(each, depth + 1) for each in self._uplinks.get(link.index, []))
        if link.kind in STACKED and link.parent in self._links:
            return self.leads_to_card(self._links[link.parent], depth + 1)
        return True

    def bridge_names(self, wired: bool) -> tuple[str, ...]:
        """Return the bridges that lead to a card, or those that do not.

        One host cannot tell whether a bridge without a card only connects guests. core/placement/networks compares the hosts.
        """
        bridges = (link for link in self._links.values() if link.kind == "bridge")
        return tuple(sorted(link.name for link in bridges if self.leads_to_card(link) == wired)[:BRIDGES_MOST])

    def faults_of_used_devices(self) -> dict[str, str]:
        """Return the faults of the devices that VMs may use. Omits unused devices, and bridges that only connect guests."""
        tops = [link for link in self._links.values() if not link.master and _may_lead_to_other_machines(link)]
        used = [link for link in tops if (link.index in self.connected if link.kind == "bridge" else link.up)]
        used.sort(key=lambda link: (link.kind != "bridge", link.name))
        return dict([(link.name, why) for link in used if (why := self.device_fault(link))][:DEVICES_MOST])


class Uplinks:
    """Reports the faults of the cloud IP's device and of the devices that VMs may use."""

    def __init__(self, links: Links, observe: Callable[[UplinksChanged], None]) -> None:
        self._links = links
        self._observe = observe
        self._device = ""
        self._probe = ""
        self._misses = 0
        self._configured = False
        self._changed = asyncio.Event()
        self._connected = frozenset[int]()
        self._told: UplinksChanged | None = None

    def configure(self, device: str, probe: str) -> None:
        """Set the cloud IP's device and the address that must answer through it; '' if there is none."""
        self._configured = True
        if (device, probe) != (self._device, self._probe):
            self._device = device
            self._probe = probe
            self._misses = 0
            self._told = None
            self._changed.set()

    def report_changed_faults(self) -> None:
        """Report the faults if they have changed. A missing device is not reported here, but by effects/service/probes."""
        if not self._configured:
            return
        topology = Topology(self._links.all_devices(), self._connected)
        self._connected = topology.connected
        faults = topology.faults_of_used_devices()
        if self._device and (link := self._links.find_by_name(self._device)):
            silent = f"{self._probe} does not answer" if self._misses >= ECHO_MISSES else ""
            faults |= {self._device: why} if (why := topology.device_fault(link) or silent) else {}
        event = UplinksChanged(
            lost=tuple(sorted(faults.items())),
            wired=topology.bridge_names(wired=True),
            cardless=topology.bridge_names(wired=False),
        )
        if event != self._told:
            self._told = event
            self._observe(event)

    async def probe_forever(self) -> None:
        """Probe the configured address until cancelled."""
        while True:
            if not self._probe:
                self._changed.clear()
                await self._changed.wait()
                continue
            silent = self._misses >= ECHO_MISSES
            self._misses = 0 if await echo.answers_ping(self._probe, self._device, ECHO_S) else self._misses + 1
            if silent != (self._misses >= ECHO_MISSES):
                self.report_changed_faults()
