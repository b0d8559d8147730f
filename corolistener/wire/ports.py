"""Packets that daemons send each other for the ports and barriers of their clients (docs/decisions/0038), in MessagePack.

Newer versions may append fields to each structure.
"""

from typing import Annotated

import msgspec

GROUP = "corolistener-ports"
"""The name of the CPG group."""


class Messages(msgspec.Struct, array_like=True, tag=1):
    """Messages of the user `uid` to a port on the node `to`, or on all nodes if that is None."""

    port: int
    to: int | None
    uid: int
    data: list[bytes]


class Reached(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """The sender waits at a barrier for `count` nodes and for all of `nodes`. `ticket` identifies its request."""

    name: str
    ticket: int
    count: int
    nodes: tuple[int, ...]


class Withdrawn(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """The sender no longer waits at a barrier."""

    name: str


Item = Messages | Reached | Withdrawn


class Packet(msgspec.Struct, array_like=True):
    """The sender's state and a list of items. `allowed`: the sender was not quarantined in the ring with the sequence number
    `ring`. `ports`: one byte for each port that is bound on the sender. Every packet has this state, so a new member needs no
    other exchange."""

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
