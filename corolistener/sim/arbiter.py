"""A virtual quorum device (corosync-qdevice and its arbiter): it votes for one ring at a time, or for none."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from corolistener.ids import NodeId
from corolistener.sim.heap import Chance, Heap
from corolistener.sim.votequorum import total

if TYPE_CHECKING:
    from corolistener.sim.rings import Ring
    from corolistener.sim.totem import Totem

LOOK_MS = (1500, 500, 3000)
HANDOVER_MS = (800, 200, 3000)


class Arbiter:
    """The arbiter. `holder`: the ring that has its vote. `works`: it is reachable. `tell`: a callback for changed votes.

    The former holder is told that it lost the vote before another ring gets it. A broken ring delivers no more messages.
    """

    def __init__(self, totem: "Totem", heap: Heap, chance: Chance, tell: Callable[[NodeId], None]) -> None:
        self.totem, self.heap, self.chance, self.tell = totem, heap, chance, tell
        self.holder: Ring | None = None
        self.works = True
        self._free_at = 0

    def formed(self, ring: "Ring", former: "list[Ring]") -> None:
        """A ring has formed from nodes of `former` rings. It gets the vote at once if the holder is one of them or is gone."""
        if self.works and (self.holder in former or self._holder() is None) and self.heap.now >= self._free_at:
            self._grant(ring)
        self.heap.after(self.chance.vary(*LOOK_MS), self.look)

    def look(self) -> None:
        """Give the vote to a ring that the vote makes quorate, unless the vote already makes its present holder quorate."""
        if not self.works or self.heap.now < self._free_at:
            return
        rings = {id(each.ring): each.ring for each in self.totem.nodes.values() if self.totem.lives(each.ring)}
        better = [ring for ring in rings.values() if self._quorate_with(ring)]
        holder = self._holder()
        if not better or (holder is not None and self._quorate_with(holder)):
            return
        best = min(better, key=lambda ring: (-total(ring.votes), ring.id))
        if holder is None:
            self._grant(best)
            self._news(best)
        else:
            self.move(best)

    def move(self, ring: "Ring") -> None:
        """Give the vote to another ring, some time after the holder has been told."""
        if ring is not self.holder:
            self.take()
            self._free_at = self.heap.now + self.chance.vary(*HANDOVER_MS)
            self.heap.at(self._free_at, partial(self._hand_over, ring))

    def _hand_over(self, ring: "Ring") -> None:
        if self.works and self._holder() is None and self.totem.lives(ring):
            self._grant(ring)
            self._news(ring)
        else:
            self.look()

    def take(self) -> None:
        """Take the vote away from its holder."""
        holder, self.holder = self.holder, None
        if holder is not None:
            for each in holder.votes.values():
                each.casts = False
            self._news(holder)

    def work(self, works: bool) -> None:
        """Make the arbiter reachable or unreachable."""
        self.works = works
        self.look() if works else self.take()

    def _grant(self, ring: "Ring") -> None:
        self.holder = ring
        for each in ring.votes.values():
            each.casts = each.file.device > 0

    def _news(self, ring: "Ring") -> None:
        for node in ring.votes:
            self.tell(node)

    def _holder(self) -> "Ring | None":
        """Return the ring that has the vote. A broken ring keeps the vote while any node is in it, because it may recover."""
        there = self.holder is not None and any(each.ring is self.holder for each in self.totem.nodes.values())
        return self.holder if there else None

    def _quorate_with(self, ring: "Ring") -> bool:
        each = ring.votes.values()
        return sum(node.own for node in each) + max(node.file.device for node in each) >= max(node.quorum for node in each)
