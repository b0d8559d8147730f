"""A virtual quorum device (corosync-qdevice and its arbiter): it votes for at most one ring at a time."""

from collections.abc import Callable, Mapping
from functools import partial

from corolistener.ids import NodeId
from corolistener.sim.corosync.process import Corosync
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.corosync.votequorum import total_votes
from corolistener.sim.heap import Chance, Heap

LOOK_MS = (1500, 500, 3000)
HANDOVER_MS = (800, 200, 3000)


class Arbiter:
    """The arbiter of the quorum device, which decides which ring gets the device's vote.

    - `holder`: the ring that has the vote, or None.
    - `works`: True if the arbiter is reachable.
    - `isolated`: the nodes whose switch port is blocked. They reach neither the arbiter nor another node.
    - `tell`: a callback that notifies a node when the votes of its ring have changed.

    A ring is notified that it has lost the vote before another ring gets the vote. A broken ring needs no notification, because
    it delivers no more messages.
    """

    def __init__(
        self,
        nodes: Mapping[NodeId, Corosync],
        lives: Callable[[Ring], bool],
        heap: Heap,
        chance: Chance,
        tell: Callable[[NodeId], None],
    ) -> None:
        self.nodes = nodes
        self.lives = lives
        self.heap = heap
        self.chance = chance
        self.tell = tell
        self.holder: Ring | None = None
        self.works = True
        self.isolated: set[NodeId] = set()
        self._free_at = 0

    def on_ring_formed(self, ring: Ring, former: list[Ring]) -> None:
        """Handle a new ring, formed from nodes of the `former` rings.

        The new ring gets the device's vote at once if one of the `former` rings had the vote, or if the vote is free.
        """
        if self.works and (self.holder in former or self._ring_with_vote() is None) and self.heap.now >= self._free_at:
            self._grant_vote(ring)
        self.heap.after(self.chance.draw_between(*LOOK_MS), self.reassign_vote)

    def schedule_reassignment(self, votes: int) -> None:
        """Decide again soon, because a corosync has started or stopped whose device has these votes. No ring may form."""
        if votes:
            self.heap.after(LOOK_MS[0], self.reassign_vote)

    def reassign_vote(self) -> None:
        """Give the device's vote to a ring that would be quorate with that vote. Do nothing if the holder is quorate."""
        if not self.works or self.heap.now < self._free_at:
            return
        rings = {id(each.ring): each.ring for each in self.nodes.values() if self.lives(each.ring)}
        better = [ring for ring in rings.values() if self._is_reachable_from(ring) and self._is_quorate_with_vote(ring)]
        holder = self._ring_with_vote()
        if not better or (holder is not None and self._is_quorate_with_vote(holder)):
            return
        best = min(better, key=lambda ring: (-total_votes(ring.votes), ring.id))
        if holder is None:
            self._grant_vote(best)
            self._notify_ring(best)
        else:
            self.move_vote_to(best)

    def move_vote_to(self, ring: Ring) -> None:
        """Take the device's vote from the ring that holds it, and give the vote to `ring` after a delay."""
        if ring is not self.holder:
            self.revoke_vote()
            self._free_at = self.heap.now + self.chance.draw_between(*HANDOVER_MS)
            self.heap.at(self._free_at, partial(self._finish_vote_handover, ring))

    def _finish_vote_handover(self, ring: Ring) -> None:
        if self.works and self._ring_with_vote() is None and self.lives(ring):
            self._grant_vote(ring)
            self._notify_ring(ring)
        else:
            self.reassign_vote()

    def revoke_vote(self) -> None:
        """Take the quorum device's vote away from the ring that has it."""
        holder, self.holder = self.holder, None
        if holder is not None:
            for each in holder.votes.values():
                each.casts = each.casts and each.file.arbiter
            self._notify_ring(holder)

    def set_reachable(self, works: bool) -> None:
        """Make the arbiter reachable or unreachable."""
        self.works = works
        self.reassign_vote() if works else self.revoke_vote()

    def set_port_blocked(self, node: NodeId, isolated: bool) -> None:
        """Block or unblock a node's port. A node that is alone in its ring loses the vote with its connection."""
        if isolated:
            self.isolated.add(node)
        else:
            self.isolated.discard(node)
        if self.holder is not None and not self._is_reachable_from(self.holder):
            self.revoke_vote()
        self.heap.after(LOOK_MS[0], self.reassign_vote)

    def _is_reachable_from(self, ring: Ring) -> bool:
        return not self.isolated.issuperset(ring.nodes)

    def votes_for(self, ring: Ring) -> bool:
        """Return whether this device votes for the ring, or the heartbeat disk does (sim/corosync/disk_votes)."""
        return self.holder is ring or any(each.casts and each.file.arbiter for each in ring.votes.values())

    def _grant_vote(self, ring: Ring) -> None:
        if any(each.file.arbiter for each in ring.votes.values()):
            return  # sim/corosync/disk_votes
        if not self._is_reachable_from(ring):
            return
        self.holder = ring
        for each in ring.votes.values():
            each.casts = each.file.device > 0

    def _notify_ring(self, ring: Ring) -> None:
        for node in ring.votes:
            self.tell(node)

    def _ring_with_vote(self) -> Ring | None:
        """Return the ring that has the device's vote. A broken ring may recover, so it keeps the vote until its last node has
        left."""
        there = self.holder is not None and any(each.ring is self.holder for each in self.nodes.values())
        return self.holder if there else None

    def _is_quorate_with_vote(self, ring: Ring) -> bool:
        each = ring.votes.values()
        return sum(node.own for node in each) + max(node.file.device for node in each) >= max(node.quorum for node in each)
