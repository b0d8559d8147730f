"""Faults of message transport: a path that carries only small packets, a ring that carries nothing, long messages."""

import hashlib
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from corolistener.core.model.edits import PushText
from corolistener.ids import NodeId
from corolistener.sim.fault import Fault, Undo

if TYPE_CHECKING:
    from corolistener.sim.world import World

FOUND_MS = 30_000
"""The time until corosync discovers the MTU of a path, in ms. Packets that are too large are lost until then."""


def _narrow(world: "World", node: NodeId, words: Sequence[str]) -> Undo:
    """The MTU of this node's port becomes smaller, and corosync does not know it."""
    world.totem.narrow[node] = int(words[0])
    found = partial(world.totem.widen, node)
    world.heap.after(FOUND_MS, found)
    return found


def _stalls(world: "World", node: NodeId, words: Sequence[str]) -> Undo:
    """The ring of this node delivers no messages, but does not break."""
    if node not in world.totem.nodes:
        return lambda: None
    ring = world.totem.nodes[node].ring
    world.totem.hold(ring)
    return partial(world.totem.release, ring)


def long_text(text: bytes, size: int) -> bytes:
    """Return a corosync.conf with a comment that cannot be compressed: its messages are nearly as long as the file."""
    remark, word = b"", text
    while len(remark) < size:
        word = hashlib.sha256(word).digest()
        remark += b"# " + word.hex().encode() + b"\n"
    return text + remark


def _long(world: "World", node: NodeId, words: Sequence[str]) -> None:
    """An operator pushes a long file."""
    world.ask(node, PushText(long_text(world.machines[node].disk.text, int(words[0]))))


def _bytes(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    """Return the bytes of encrypted messages that a packet holds, at an MTU of 1000 (measured) and 1280."""
    return (str(dice.choice((830, 830, 1100))),)


MESSAGE_FAULTS: dict[str, Fault] = {
    "narrow": Fault(_narrow, 3, (3000, 12_000, 30_000), _bytes),
    "ring-stalls": Fault(_stalls, 1, (1000, 4000, 8000)),
    "long-push": Fault(_long, 2, (), lambda dice, nodes: (str(dice.choice((3000, 5000, 30_000))),)),
}
"""Maps the fault names in stories and random runs to their definitions."""
