"""The vote of the arbiter on the heartbeat disk, which each daemon casts in its own votequorum."""

from collections.abc import Callable, Mapping
from functools import partial

from corolistener.core.protocol.actions import CastVote
from corolistener.ids import NodeId
from corolistener.sim.corosync.process import Corosync
from corolistener.sim.heap import Heap

TIMEOUT_MS = 10_000
"""How long votequorum keeps a vote after the last poll."""


class DiskVotes:
    """Polls the device for each daemon. `orders` has the last action of each daemon that runs.

    A vote that no daemon polls stays cast for TIMEOUT_MS, even in a new ring. That is worse than the real votequorum, which
    delays the new ring until the vote has ended. So the cores cannot rely on the flag.
    """

    def __init__(self, nodes: Mapping[NodeId, Corosync], heap: Heap, tell: Callable[[NodeId], None]) -> None:
        self.nodes = nodes
        self.heap = heap
        self.tell = tell
        self.orders: dict[NodeId, CastVote] = {}

    def on_cast_vote(self, node: NodeId, action: CastVote) -> None:
        self.orders[node] = action
        self._update_vote_and_notify_ring(node)

    def update_vote(self, node: NodeId, ring: tuple[NodeId, ...]) -> None:
        """Cast or withhold the node's vote for this ring, if its daemon polls."""
        if node in self.orders:
            self.nodes[node].votes.casts = self.orders[node].votes_for_ring(ring)

    def on_daemon_ended(self, node: NodeId) -> None:
        if self.orders.pop(node, None) is not None:
            self.heap.after(TIMEOUT_MS, partial(self._expire_unpolled_vote, node))

    def _expire_unpolled_vote(self, node: NodeId) -> None:
        if node not in self.orders and node in self.nodes:
            self.nodes[node].votes.casts = False
            self._update_vote_and_notify_ring(node)

    def _update_vote_and_notify_ring(self, node: NodeId) -> None:
        if node in self.nodes:
            ring = self.nodes[node].ring.nodes
            self.update_vote(node, ring)
            for other in ring:
                self.tell(other)
