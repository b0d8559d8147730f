"""Asks libvirt what its networks are on this node: other names for bridges or cards, or networks that end at the host.

One name may mean different things on different nodes. A network of several cards (macvtap) is cut off if one card has no
carrier, because libvirt may give that card to any VM. A new definition counts after `virsh net-destroy` and `net-start`, and
`net-update` within a minute. A running VM stays on its old bridge until it restarts or migrates, but is judged by the new one.
"""

import asyncio
import contextlib
from collections.abc import Collection, Iterable
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import libvirt

from corolistener.core.model.need_texts import network_devices_in
from corolistener.core.model.vm import BridgeBlock, Network
from corolistener.effects.vm.connections import Lines
from corolistener.effects.vm.devices.ports import NET
from corolistener.effects.vm.needs import exists_on_this_node
from corolistener.host import firewall
from corolistener.host.local_node import GUEST_PORT
from corolistener.host.threads import run_in_thread

NETWORKS_MOST = 256
"""Maximum number of networks in a node's report."""
OWN_BRIDGE = ("nat", "route", "open", "isolated")
"""The modes in which libvirt makes a bridge of its own, without an uplink."""


class Networks:
    """Keeps libvirt's last answer about its networks.

    libvirt lists no network while it starts one, and a hook or the firewall can delay that. VMs on the host's bridges can start
    meanwhile, so the node must keep its capacity.
    """

    def __init__(self) -> None:
        self._known: tuple[Network, ...] = ()
        self._asking: asyncio.Task[None] | None = None

    async def refresh_and_get(self, lines: Lines, needs: Collection[str], wait_s: float) -> tuple[Network, ...]:
        """Return the newest answer. A question that hangs is not repeated, because it keeps one of libvirt's workers."""
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(self._fetch_networks(lines, needs))
            await asyncio.wait({self._asking}, timeout=wait_s)
        return self._known

    async def _fetch_networks(self, lines: Lines, needs: Collection[str]) -> None:
        self._known = await run_in_thread(partial(_read_needed_networks, lines, needs))


def _read_needed_networks(lines: Lines, needs: Collection[str]) -> tuple[Network, ...]:
    """Return the active networks that these needs of VMs name. Blocks."""
    if not any(each.startswith(("network ", "bridge ")) for each in needs):
        return ()
    found: list[Network] = []
    # libvirt may lack its network driver
    with contextlib.suppress(libvirt.libvirtError), lines.open_fresh_connection() as connection:
        for network in connection.listAllNetworks(libvirt.VIR_CONNECT_LIST_NETWORKS_ACTIVE):
            with contextlib.suppress(libvirt.libvirtError):  # it may have ended meanwhile
                found += [each for each in parse_network(network.XMLDesc()) if each.need in needs]
    return tuple(sorted(found, key=lambda each: each.need)[:NETWORKS_MOST])


def parse_network(xml: str) -> list[Network]:
    """Return a network under each name by which a VM can use it. A VM may also name libvirt's own bridge, such as virbr0."""
    top = ElementTree.fromstring(xml)
    need = f"network {top.findtext('name')}"
    forward = top.find("forward")
    mode = "isolated" if forward is None else forward.get("mode", "nat")
    bridges = tuple(each.attrib["name"] for each in top.iterfind("bridge[@name]"))
    if mode in OWN_BRIDGE and not any(map(_has_uplink, bridges)):
        names = [need, *(f"bridge {each}" for each in bridges)]
        return [Network(each, local=mode) for each in names]
    cards = top.findall("forward/pf[@dev]") or top.findall("forward/interface[@dev]")
    return [Network(need, bridges or tuple(each.attrib["dev"] for each in cards))]


def needs_with_missing_device(networks: Iterable[Network]) -> list[str]:
    """Return the needs whose network is active, although its device does not exist.

    Of several cards, libvirt takes the first with the fewest VMs. So only a missing first card fails every start.
    """
    return [each.need for each in networks if each.devices and not exists_on_this_node(f"device {each.devices[0]}")]


def find_blocked_bridges(needs: Iterable[str], networks: Collection[Network]) -> tuple[BridgeBlock, ...]:
    """Return the bridges behind these needs whose packets the firewall drops. Blocks.

    libvirt makes the rules for its own bridges. A bridge without an uplink may be routed, and then its guests need no rule for
    packets that stay on it.
    """
    own = {each.need for each in networks if each.local}
    bridges = network_devices_in(each for each in needs if each.startswith("bridge ") and each not in own)
    bridges.update(each.devices[0] for each in networks if len(each.devices) == 1)
    blocks = firewall.find_blocks(sorted(bridges)[:NETWORKS_MOST])
    return tuple(BridgeBlock(name, each.command, each.is_certain and _has_uplink(name)) for name, each in blocks.items())


def _has_uplink(bridge: str) -> bool:
    """Return whether an administrator has added a card or a tunnel to the bridge."""
    try:
        return any(_is_uplink_port(NET / port.name) for port in (NET / bridge / "brif").iterdir())
    except OSError:
        return False


def _is_uplink_port(port: Path) -> bool:
    return not GUEST_PORT.match(port.name) and not (port / "tun_flags").exists() and port.exists()
