"""The MessagePack packets that daemons exchange for their clients' ports and barriers.

Newer versions may append fields to each structure.

All ports and barriers share one CPG group. With a group per port, every daemon would join all 255 to learn of listeners, each
with megabytes of shared memory, and groups have no common order. The cost: every node decodes every packet, and a busy port
delays the others.
"""

from typing import Annotated

import msgspec

GROUP = "corolistener-ports"
"""The name of the CPG group."""


class Messages(msgspec.Struct, array_like=True, tag=1):
    """Messages from the user `uid` to a port on the node `to`. If `to` is None, the messages go to all nodes."""

    port: int
    to: int | None
    uid: int
    data: list[bytes]


class Reached(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """Announces that the sender has reached a barrier.

    The sender waits until at least `count` nodes have reached the barrier. All nodes in `nodes` must be among them. `ticket`
    identifies the barrier request on the sender.
    """

    name: str
    ticket: int
    count: int
    nodes: tuple[int, ...]


class Withdrawn(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """The sender no longer waits at a barrier."""

    name: str


Item = Messages | Reached | Withdrawn


class Packet(msgspec.Struct, array_like=True):
    """A list of items, together with the sender's state.

    - `allowed`: False if the sender was quarantined in the ring with the sequence number `ring`.
    - `ports`: the ports that are bound on the sender, one byte per port.

    Every packet carries this state, so a new member needs no separate state exchange.
    """

    ring: int
    allowed: bool
    ports: Annotated[bytes, msgspec.Meta(max_length=255)]
    items: list[Item]


_DECODER = msgspec.msgpack.Decoder(Packet)


def encode(packet: Packet) -> bytes:
    """Return the bytes of a packet."""
    return msgspec.msgpack.encode(packet)


def decode(data: bytes) -> Packet | None:
    """Return the packet, or None if the bytes are not a packet."""
    try:
        return _DECODER.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
