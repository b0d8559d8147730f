"""This host's address for mirrors, and the ports that are in use. All functions block."""

import contextlib
import ipaddress
from pathlib import Path

from corolistener.core.model.mirrors import MIRRORS_MOST
from corolistener.effects.mirror import names
from corolistener.effects.mirror.tools import mirror_error
from corolistener.host import local_node, resolver

ESTABLISHED = "01"
LISTENING = "0A"


def find_mirror_address(network: str, ring: str, cloud: str) -> str:
    """Return this host's address in `network`, or else that of its ring. The cloud IP never counts. Raises EffectError."""
    own = local_node.own_addresses() - {resolver.parse_ip_address(cloud)}
    of_ring = resolver.resolve_ring_addresses([ring])[ring]
    if network:
        found = [each for each in own if each in ipaddress.ip_network(network, strict=False)]
        why = f"no interface has an address in [vms] mirror_network, {network}; add one"
    else:
        found = [each for each in own & of_ring if not each.is_loopback]
        why = f"no interface has the ring address {ring}; bring it up, or set [vms] mirror_network"
    if not found:
        raise mirror_error(why)
    return str(min(found, key=lambda each: (each not in of_ring, each.version, int(each))))


def interface_name_and_mtu(own: str) -> tuple[str, int]:
    """Return the name and the MTU of the interface that has this address; '' and 0 if there is none."""
    for device in local_node.devices_with_address(own):
        name = device.partition(":")[0]  # an alias has no directory
        with contextlib.suppress(OSError):
            return name, int(Path("/sys/class/net", name, "mtu").read_text())
    return "", 0


def slots_with_busy_port() -> set[int]:
    """Return the slots whose TCP port is in use."""
    ports = set()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(FileNotFoundError):
            for line in Path("/proc/net", table).read_text().splitlines()[1:]:
                _, local, _, state, *_ = line.split()
                if state in (ESTABLISHED, LISTENING):
                    ports.add(int(local.rpartition(":")[2], 16))
    return {slot for slot in range(MIRRORS_MOST) if names.tcp_port(slot) in ports}
