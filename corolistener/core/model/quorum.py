"""Checks that a quorum is a majority of all existing votes, regardless of the votes that votequorum currently expects.

Safety rule 3, a majority of all votes: A set of nodes decides nothing unless it has votequorum's quorum, and also more than
half of all votes that exist, including those of a quorum device.

votequorum alone does not prevent two quorate parts of a cluster. Two such parts can exist if expected_votes is lower than the
sum of all votes, if last_man_standing or `corosync-quorumtool -e` has lowered expected_votes, or if one part has loaded a
shorter nodelist.

The same is true with allow_downscale, and for exactly half of the votes with auto_tie_breaker. The only exceptions are two_node
while neither nodelist nor ledger has a third node, and nodes that alone are in sync (safety rule 25).

Changes keep old and new majorities overlapping, so a file or a rollback is refused if the present members would have no
majority in it. A removal has no probation: a rollback would add the vote of an absent node, and could prevent a failover. A
removed node keeps its votes until the master drops it from the ledger, one node at a time. The majorities overlap only if that
node has one vote.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from corolistener.core.model.view import NO_RING, RingId
from corolistener.ids import NodeId

if TYPE_CHECKING:  # it would cost the keeper 1 MB
    from corolistener.core.model.config import NodeEntry


@dataclass(frozen=True, slots=True)
class Whole:
    """One list of nodes with their votes, and the votes that a quorum device could cast."""

    votes: tuple[tuple[NodeId, int], ...]
    device: int = 0

    @staticmethod
    def from_votes(votes: Mapping[NodeId, int], device: int) -> "Whole":
        return Whole(tuple(sorted(votes.items())), device)

    @property
    def nodes(self) -> frozenset[NodeId]:
        return frozenset(node for node, _ in self.votes)

    def is_majority_with_device(self, nodes: Collection[NodeId], device: int) -> bool:
        """Return whether these nodes, with `device` votes of the quorum device, have more than half of all votes."""
        more = min(device, self.device)
        return 2 * (self.votes_of(nodes) + more) > self.total_votes + self.device

    def is_node_majority(self, nodes: Collection[NodeId]) -> bool:
        """Return whether `nodes` have more than half of all node votes. The quorum device is ignored, because it cannot store
        the ledger."""
        return 2 * self.votes_of(nodes) > self.total_votes

    def intersects_every_majority(self, nodes: Collection[NodeId]) -> bool:
        """Return whether every majority of nodes includes one of `nodes`. Half of all votes is enough for that."""
        return 2 * self.votes_of(nodes) >= self.total_votes

    def has_arbiter_vote(self, nodes: Collection[NodeId], left_out: frozenset[NodeId]) -> bool:
        """Return whether the arbiter votes for `nodes`: they are a majority, or it has left all other nodes out."""
        return self.is_node_majority(nodes) or self.nodes <= left_out.union(nodes)

    def votes_of(self, nodes: Collection[NodeId]) -> int:
        return sum(votes for node, votes in self.votes if node in nodes)

    @property
    def total_votes(self) -> int:
        """The votes of all nodes."""
        return sum(votes for _, votes in self.votes)


def build_voter_lists(
    lists: Iterable[tuple["NodeEntry", ...]], known: Collection[frozenset[NodeId]], votes: Mapping[NodeId, int], device: int
) -> tuple[Whole, ...]:
    """Return the node lists that quorum is checked against: a quorum needs a majority of each list.

    - `lists`: the nodelist in force and the nodelist on this node's disk. They differ while the nodelist changes. A majority of
      both lists shares a node with every majority of either list. Nodes that appear only in the ledger are added to both.
    - `known`: the nodes in the ledger now, and the nodes in the ledger when it was last fully committed.
    - `votes`: the votes of nodes that are in no nodelist; the default is 1.

    Each set in `known` is also returned as a separate list. Otherwise, newly added nodes could form a majority without any node
    that has the committed data. Such a list is omitted if it is redundant, for example after a single node was added.
    """
    entries = [{entry.id: entry.votes for entry in listed} for listed in lists]
    every = {node: votes.get(node, 1) for nodes in known for node in nodes}
    for each in entries:
        every |= each
    ledger = {node: every[node] for nodes in known for node in nodes}
    found = [Whole.from_votes(ledger | listed, device) for listed in entries]
    alone = [Whole.from_votes({node: every[node] for node in nodes}, device) for nodes in known if nodes]
    return tuple(dict.fromkeys([*found, *_lists_needing_own_check(alone, found, device)]))


def _lists_needing_own_check(alone: list[Whole], found: list[Whole], device: int) -> list[Whole]:
    """Return the node lists in `alone` that need a separate majority check. The checks of `found` cover the other lists."""
    apart = [each for each in alone if not all(_majorities_intersect(whole, each) for whole in found)]
    # In each additional list, the quorum device must have fewer votes than all nodes of the list together.
    return [Whole(each.votes, min(device, each.total_votes - 1)) for each in apart]


def _majorities_intersect(whole: Whole, part: Whole) -> bool:
    """Return whether every majority of `whole`, counting the quorum device, shares a node with every majority of `part`."""
    outside = whole.total_votes - whole.votes_of(part.nodes)
    least = (whole.total_votes + whole.device) // 2 + 1 - whole.device - outside
    return least + part.total_votes // 2 + 1 > part.total_votes


@dataclass(slots=True)
class Quorum:
    """The last report of votequorum, and the quorum state derived from it.

    - `said`: True if votequorum reports that the ring is quorate.
    - `quorate`: True if `said` is True and the nodes of the ring have a majority of all votes.
    - `offered`: the votes that the quorum device could cast.
    - `wholes`: the node lists of which a majority is required (see `build_voter_lists`); empty if no nodelist is known.
    """

    ring: RingId = NO_RING
    quorate: bool = False
    needed: int = 0
    votes: dict[NodeId, int] = field(default_factory=dict)
    device: int = 0
    counted_in: RingId = NO_RING
    """The ring in which `device` was read. corosync reports a ring before the daemon can ask for its votes."""
    expected: int = 0
    own: int = 0
    """The number of votes that this corosync expects. `expected` is the highest such number among the members."""
    exclusive: bool = True
    """True if at most one partition can be quorate. False only in a cluster of two nodes with the option two_node."""
    said: bool = False
    two_node: bool = False
    offered: int = 0
    unserved: tuple[NodeId, ...] = ()
    """The nodes on which the quorum device does not cast its vote."""
    left_out: frozenset[NodeId] | None = None
    """With the arbiter on the heartbeat disk: the nodes without which this node has won its vote. Otherwise None."""
    deciding: bool = False
    """True while the arbiter may still give this ring its quorum. That counts as part of the ring change."""
    wholes: tuple[Whole, ...] = ()
    without: tuple[frozenset[NodeId], ...] = ()
    """While nodes are out of sync: sets of nodes whose votes do not count. A quorum must hold without each set."""

    @property
    def awaits_count(self) -> bool:
        """True while the vote of corosync-qdevice is still that of the former ring."""
        return bool(self.device) and self.left_out is None and self.counted_in != self.ring

    def is_reached_by(self, nodes: Iterable[NodeId]) -> bool:
        """Return whether `nodes` have quorum and also a majority of all votes, which rules out a second quorate partition (see
        `is_in_sync_majority`). The quorum device counts if it votes for this partition."""
        nodes = nodes if isinstance(nodes, Collection) else frozenset(nodes)
        device = self.device_votes_for(nodes)
        return self._reaches_threshold(nodes, device) and self.is_in_sync_majority(nodes, device)

    def device_votes_for(self, nodes: Collection[NodeId]) -> int:
        """Return the votes that the quorum device casts for these nodes.

        The arbiter votes for every majority, and for a half that has won. corosync's report is not used for that, because
        votequorum keeps a vote for a while after it was withdrawn. While nodes are out of sync, corosync's quorum is not
        needed, but the device counts only with it: its count may still be that of the former ring.
        """
        if self.left_out is None:
            return self.device if self.said or not self.without else 0
        return int(all(whole.has_arbiter_vote(nodes, self.left_out) for whole in self.wholes))

    def is_reached_without_device(self, nodes: Iterable[NodeId]) -> bool:
        """Return whether `nodes` have quorum without the quorum device. If so, they overlap with every earlier primary view."""
        nodes = nodes if isinstance(nodes, Collection) else frozenset(nodes)
        return self._reaches_threshold(nodes, 0) and self.is_in_sync_majority(nodes, 0)

    def is_in_sync_majority(self, nodes: Collection[NodeId], device: int) -> bool:
        """Return whether `nodes`, plus `device` votes of the quorum device, have a majority of every node list, so that no
        other partition can have a majority. Always True for two_node.

        Only the nodes that are in sync count, and all of them together are enough (safety rule 25).
        """
        if not self.without:
            return self._is_majority_of_every_list(nodes, device)
        every = {node for whole in self.wholes for node, votes in whole.votes if votes}
        parts = ((every - out, (every - out).intersection(nodes)) for out in self.without)
        return all(here and (here == voters or self._is_majority_of_every_list(here, device)) for voters, here in parts)

    def _is_majority_of_every_list(self, nodes: Collection[NodeId], device: int) -> bool:
        return not self.exclusive or all(whole.is_majority_with_device(nodes, device) for whole in self.wholes)

    def _reaches_threshold(self, nodes: Iterable[NodeId], device: int) -> bool:
        """Return whether the votes reach votequorum's threshold. It is ignored while nodes are out of sync."""
        return bool(self.needed) and (bool(self.without) or self._votes_of(nodes) + device >= self.needed)

    def _votes_of(self, nodes: Iterable[NodeId]) -> int:
        """Return the votes of these nodes. This function must be fast, because it runs for every heartbeat."""
        return sum(map(self.votes.__getitem__, self.votes.keys() & nodes))
