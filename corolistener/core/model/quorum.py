"""Quorum must be a majority of all existing votes, whatever votequorum counts at the moment.

votequorum alone does not prevent two quorate parts of a cluster. They can exist if expected_votes is smaller than the sum of
all votes, after the window of last_man_standing, after `corosync-quorumtool -e`, or if one side has read a smaller file. Rule:
safety.md, "Rules that attacks on the running system added", 3."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from corolistener.core.model.config import NodeEntry
from corolistener.core.model.memo import Memo
from corolistener.core.model.view import NO_RING, RingId
from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Whole:
    """One list of nodes with their votes, and the votes that a quorum device could cast."""

    votes: tuple[tuple[NodeId, int], ...]
    device: int = 0

    @staticmethod
    def of_votes(votes: Mapping[NodeId, int], device: int) -> "Whole":
        return Whole(tuple(sorted(votes.items())), device)

    @property
    def nodes(self) -> frozenset[NodeId]:
        return frozenset(node for node, _ in self.votes)

    def most(self, nodes: Collection[NodeId], device: int) -> bool:
        """Return whether these nodes, with `device` votes of the quorum device, have more than half of all votes."""
        more = min(device, self.device)
        return 2 * (self.of(nodes) + more) > self.all + self.device

    def kept(self, nodes: Collection[NodeId]) -> bool:
        """Return whether these nodes have more than half of the nodes' votes. The device does not count: it has no disk."""
        return 2 * self.of(nodes) > self.all

    def met(self, nodes: Collection[NodeId]) -> bool:
        """Return whether every majority of the nodes' votes has one of these nodes. Half of the votes is enough."""
        return 2 * self.of(nodes) >= self.all

    def of(self, nodes: Collection[NodeId]) -> int:
        return sum(votes for node, votes in self.votes if node in nodes)

    @property
    def all(self) -> int:
        """The votes of all nodes."""
        return sum(votes for _, votes in self.votes)


def wholes(
    lists: Iterable[tuple[NodeEntry, ...]], known: Collection[frozenset[NodeId]], votes: Mapping[NodeId, int], device: int
) -> tuple[Whole, ...]:
    """Return every list of nodes of which a majority is required. `votes`: votes of nodes that no list names; default 1.

    While the nodelist changes, a majority of both the list in force and the list on this node's disk is required. It shares a
    node with every majority of either list. Nodes that only the ledger knows are added to both.

    The nodes of the ledger (`known`: now, and when all of it was last committed) are also lists of their own. Otherwise nodes
    added while others are away could be a majority without any node that has the committed data. Such a list is left out if it
    changes nothing, for example after one node was added.
    """
    entries = [{entry.id: entry.votes for entry in listed} for listed in lists]
    every = {node: votes.get(node, 1) for nodes in known for node in nodes}
    for each in entries:
        every |= each
    ledger = {node: every[node] for nodes in known for node in nodes}
    found = [Whole.of_votes(ledger | listed, device) for listed in entries]
    alone = [Whole.of_votes({node: every[node] for node in nodes}, device) for nodes in known if nodes]
    apart = [each for each in alone if not all(_meet(whole, each) for whole in found)]
    # The device must have fewer votes than these nodes together.
    return tuple(dict.fromkeys([*found, *(Whole(each.votes, min(device, each.all - 1)) for each in apart)]))


def _meet(whole: Whole, part: Whole) -> bool:
    """Return whether every majority of `whole`, with the device, shares a node with every majority of `part`."""
    outside = whole.all - whole.of(part.nodes)
    least = (whole.all + whole.device) // 2 + 1 - whole.device - outside
    return least + part.all // 2 + 1 > part.all


@dataclass(slots=True)
class Quorum:
    """The last report of votequorum. `said`: the ring is quorate. `quorate`: `said`, and these members have a majority of all
    votes. `offered`: the votes that the device could cast. `wholes`: see the function; empty if no nodelist is known."""

    ring: RingId = NO_RING
    quorate: bool = False
    needed: int = 0
    votes: dict[NodeId, int] = field(default_factory=dict)
    device: int = 0
    expected: int = 0
    own: int = 0
    """The number of votes that this corosync expects. `expected` is the highest such number among the members."""
    exclusive: bool = True
    """Two partitions can never both be quorate. False only for two_node with two nodes."""
    said: bool = False
    two_node: bool = False
    offered: int = 0
    wholes: tuple[Whole, ...] = ()
    weighed: Memo = field(default_factory=Memo)
    """The inputs from which `wholes` was computed."""

    def holds(self, nodes: Iterable[NodeId]) -> bool:
        """Return whether these nodes, with the device if it votes for us, have quorum and exclude all other partitions."""
        nodes = nodes if isinstance(nodes, Collection) else frozenset(nodes)
        return bool(self.needed) and self._of(nodes) + self.device >= self.needed and self.most(nodes, self.device)

    def trusts(self, nodes: Iterable[NodeId]) -> bool:
        """Return whether these nodes have quorum without the device. Then every primary view had at least one of them."""
        nodes = nodes if isinstance(nodes, Collection) else frozenset(nodes)
        return bool(self.needed) and self._of(nodes) >= self.needed and self.most(nodes, 0)

    def most(self, nodes: Collection[NodeId], device: int) -> bool:
        """Return whether these nodes, with `device` votes of the device, exclude all others. Always True for two_node."""
        return not self.exclusive or all(whole.most(nodes, device) for whole in self.wholes)

    def _of(self, nodes: Iterable[NodeId]) -> int:
        """Return the votes of these nodes. Every heartbeat calls this, so it must be fast."""
        return sum(map(self.votes.__getitem__, self.votes.keys() & nodes))
