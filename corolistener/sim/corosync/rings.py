"""Tracks the ordered messages of one ring, and how many of these messages each node has received."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import lru_cache

from corolistener.core.model.view import RingId
from corolistener.core.protocol.events import BadMessage, Delivered, Departure, GroupChanged
from corolistener.core.protocol.messages import Message
from corolistener.engine.transport import Piece, decode_delivery
from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import Counting
from corolistener.wire import ring as wire
from corolistener.wire.parts import Part

PACKED = 180
"""Bytes that corosync adds to each message in a packet."""
Process = tuple[NodeId, int]
"""A process in the group: node and pid."""


def group_changed_event(
    group: Iterable[Process], joined: tuple[NodeId, ...], left: tuple[tuple[NodeId, Departure], ...]
) -> GroupChanged:
    """Return the CPG event for a membership change. `group` lists the processes in the group after the change."""
    return GroupChanged(tuple(sorted({node for node, _ in group})), joined, left, tuple(sorted(group)))


@lru_cache(maxsize=256)
def decode_cached(data: bytes, sender: NodeId) -> Message | Part:
    """Return the decoded message or part."""
    return wire.decode(data, sender)


@dataclass(slots=True)
class Item:
    """One entry in a ring's totally ordered stream: a message, or a daemon's join or leave."""

    node: NodeId
    data: bytes | None = None
    reason: Departure | None = None
    life: int = 0
    pid: int = 0
    """The id of the process that sent the message, joined or left."""
    decoded: Delivered | BadMessage | Piece | None = None

    def decode_once(self) -> Delivered | BadMessage | Piece:
        """Decode the message, once for all receivers. They can share the result, because it is immutable."""
        assert self.data is not None
        if self.decoded is None:
            self.decoded = decode_delivery(self.node, self.data, self.pid)
        return self.decoded

    def read_as_older_daemon(self) -> Delivered | BadMessage | Piece:
        """Decode the message as a release does that cannot read hidden messages."""
        assert self.data is not None
        return decode_delivery(self.node, self.data, self.pid, wire.decode_unhidden)


@dataclass(slots=True, eq=False)
class Ring:
    """One ring and its totally ordered items (messages, joins and leaves).

    - `done`: the number of items that each node has received.
    - `limit`: None while the ring is intact. In a broken ring, the total number of items that each node will receive.
    - `votes`: the votequorum state of each node.
    """

    id: RingId
    nodes: tuple[NodeId, ...]
    log: list[Item] = field(default_factory=list)
    done: dict[NodeId, int] = field(default_factory=dict)
    limit: dict[NodeId, int] | None = None
    votes: dict[NodeId, Counting] = field(default_factory=dict)
    held: bool = False
    """True if the ring is stalled: it delivers no messages, but its membership is unchanged."""
    lost: int | None = None
    """The position in `log` of a packet that exceeds the path MTU, or None. That packet blocks all later messages."""

    def packet_size(self, node: NodeId, pid: int) -> int:
        """Return the size of the packet into which corosync packs all messages that a node's daemon has in flight.

        Messages of other programs are not counted, because the daemon cannot take their size into account.
        """
        own = [item.data for item in self.log[self.done[node] :] if (item.node, item.pid) == (node, pid) and item.data]
        return sum(len(data) + PACKED for data in own if data.startswith(wire.MAGIC))

    @property
    def deliverable_up_to(self) -> int:
        """Return the position in `log` up to which messages can currently be delivered."""
        if self.held:
            return min(self.done.values())
        if self.lost is None:
            return len(self.log)
        return self.lost
