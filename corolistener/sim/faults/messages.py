"""Faults of message transport: a network path with a small MTU, a stalled ring, and very long messages."""

import hashlib
from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.model.edits import PushText
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.world import World

FOUND_MS = 30_000
"""The time until corosync discovers the MTU of a path, in ms. Packets that are too large are lost until then."""


def _reduce_mtu(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Reduce the MTU of this node's network port. corosync detects the change only after FOUND_MS."""
    world.totem.narrow[node] = int(words[0])
    found = partial(world.totem.discover_path_mtu, node)
    world.heap.after(FOUND_MS, found)
    return found


def _stall_ring(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Stall this node's ring: it delivers no messages, but its membership does not change."""
    if node not in world.totem.nodes:
        return lambda: None
    ring = world.totem.nodes[node].ring
    world.totem.stall_ring(ring)
    return partial(world.totem.unstall_ring, ring)


def pad_conf_text(text: bytes, size: int) -> bytes:
    """Return the corosync.conf in `text`, padded with about `size` bytes of comments. The padding compresses poorly, so the
    messages that carry the file are long, too."""
    remark = b""
    word = text
    while len(remark) < size:
        word = hashlib.sha256(word).digest()
        remark += b"# " + word.hex().encode() + b"\n"
    return text + remark


def _push_large_conf(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate an operator who pushes a very large corosync.conf to the cluster."""
    world.ask(node, PushText(pad_conf_text(world.machines[node].disk.text, int(words[0]))))


def _draw_payload_size(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    """Choose the payload size of an encrypted packet: 830 bytes (measured at an MTU of 1000) or 1100 (for an MTU of 1280)."""
    return (str(dice.choice((830, 830, 1100))),)


MESSAGE_FAULTS: dict[str, Fault] = {
    "narrow": Fault(_reduce_mtu, 3, (3000, 12_000, 30_000), _draw_payload_size),
    "ring-stalls": Fault(_stall_ring, 1, (1000, 4000, 8000)),
    "long-push": Fault(_push_large_conf, 2, (), lambda dice, nodes: (str(dice.choice((3000, 5000, 30_000))),)),
}
"""Maps the fault names in stories and random runs to their definitions."""
