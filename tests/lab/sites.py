"""The default durations of a real site, and a check that its nodes and VMs stay unharmed."""

from collections.abc import Mapping

from lab.cluster import Node, assert_stays
from lab.vm_stories import QUICK

TIMERS = {"token": 3000, "coefficient": 0, "knet_ping_interval": 500, "knet_ping_timeout": 2000}
DEFAULTS = dict.fromkeys(QUICK)
"""Removes the lab's short durations from [fencing]."""
LIMIT_S = 200
"""Longer than `start_grace_s`, a deadline and a start together."""


def processes(*nodes: Node) -> dict[Node, dict[str, int]]:
    """Return the QEMU processes of these nodes, for `unharmed`."""
    return {node: node.hypervisor.processes() for node in nodes}


def unharmed(before: Mapping[Node, Mapping[str, int]], seconds: float) -> None:
    """Check for `seconds` that these nodes keep their power, and their VMs their memory."""

    def whole() -> bool:
        return all(node.on and had.items() <= node.hypervisor.processes().items() for node, had in before.items())

    assert_stays(whole, "no node is reset or switched off, and no VM is destroyed", seconds, every=0.5)
