"""The running VMs of a cluster, on which a plan of live moves is tried out. The planner's account judges each move.

VMs that must be together form a part. A move brings all VMs of one part onto one node, and only if they fit there. So no move
breaks a rule that held before it.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.placement import planner
from corolistener.core.placement.account import Account, Unit
from corolistener.core.placement.obstacles import PERMANENT, Obstacle
from corolistener.ids import NodeId, VmName

RULE = "rule"
ROOM = "make-room"
HOME = "home"
FAILBACK = "failback"
MEMORY = "memory"
"""The causes of a move."""
CHECKED = frozenset(Obstacle) - {Obstacle.TOGETHER}
"""A part moves as a whole, so `together` needs no check."""
EVICTIONS_MOST = 3
VICTIMS_MOST = 8
"""How many parts may leave a node to make room for one part, and how many are considered for each of these moves."""


class Resident(NamedTuple):
    """A VM on its node.

    - `fixed`: True if it must not move. `rests`: True if it must not move to even out memory.
    - `avoids`: the nodes to which it must not move.
    - `home`, `held`: its marks (core/model/preferences).
    """

    vm: Vm
    node: NodeId
    fixed: bool = False
    rests: bool = False
    avoids: tuple[NodeId, ...] = ()
    home: NodeId = NodeId(0)
    held: bool = False


@dataclass(frozen=True, slots=True)
class GroupMove:
    """VMs that migrate to the node `to` at the same time, each with the node from which it comes."""

    vms: tuple[tuple[VmName, NodeId], ...]
    to: NodeId
    cause: str


class Board:
    """A cluster and the moves that were made on it. A part is named by its index in `parts`.

    - `usable`: the memory of each node that takes VMs. The VMs of other nodes do not move.
    - `broken`: how far the rules are from holding. 0 if all hold.
    - `work`: the number of checks so far. Searches are limited by it, not by time, so that each node gets the same plan.
    """

    def __init__(self, nodes: Iterable[Capacity], residents: Iterable[Resident]) -> None:
        takers = sorted(nodes, key=lambda each: each.node)
        known = {each.vm.name: each for each in sorted(residents, key=lambda each: each.vm.name)}
        self.usable = {each.node: each.usable_kib for each in takers}
        self.account = Account(takers)
        self.account.record_existing_vms([(each.vm, each.node) for each in known.values()])
        self.where = {name: each.node for name, each in known.items()}
        parts = planner.split_by_affinity({name: each.vm for name, each in known.items()})
        self.parts = [[known[vm.name] for vm in part] for part in parts]
        self.moves: list[GroupMove] = []
        self.work = self.broken = 0
        self._known = known
        self._units = dict[tuple[VmName, ...], Unit]()
        self._part = {vm.name: at for at, part in enumerate(parts) for vm in part}
        self._on = defaultdict[NodeId, set[VmName]](set)
        self._rivals = Counter[tuple[str, NodeId]]()
        for each in known.values():
            self._count_vm_on_node(each.vm, each.node, 1)
        self.broken += sum(len(self.vm_counts_by_node(at)) - 1 for at, part in enumerate(parts) if len(part) > 1)

    def vm_counts_by_node(self, part: int) -> Counter[NodeId]:
        """Return how many VMs of the part each node has."""
        return Counter(self.where[each.vm.name] for each in self.parts[part])

    def part_of(self, move: GroupMove) -> int:
        return self._part[move.vms[0][0]]

    def parts_with(self, chosen: Callable[[Resident], object]) -> list[int]:
        """Return the parts that have a VM for which `chosen` is true."""
        return sorted({self._part[each.vm.name] for each in filter(chosen, self._known.values())})

    def parts_on(self, node: NodeId) -> list[int]:
        """Return the parts that are on this node as a whole, and may move."""
        self.work += len(self._on[node])
        found = sorted({self._part[name] for name in self._on[node]})
        here = self._on[node]
        return [part for part in found if all(each.vm.name in here and not each.fixed for each in self.parts[part])]

    def memory_kib(self, part: int) -> int:
        members = self.parts[part]
        return members[0].vm.memory_kib if len(members) == 1 else sum(each.vm.memory_kib for each in members)

    def vms_to_move(self, part: int, to: NodeId) -> list[Resident]:
        """Return the VMs of the part that are not on this node."""
        return [each for each in self.parts[part] if self.where[each.vm.name] != to]

    def is_misplaced(self, part: int) -> bool:
        """Return whether the part is split, or is on a node that it must not use."""
        return not self.is_node_allowed(part, node := self.where[self.parts[part][0].vm.name]) or bool(
            self.vms_to_move(part, node)
        )

    def breaks_apart_rule(self, part: int) -> bool:
        """Return whether a VM of the part shares its node with a VM of one of its `apart` groups."""
        return any(self._rivals[group, self.where[each.vm.name]] > 1 for each in self.parts[part] for group in each.vm.apart)

    def is_node_allowed(self, part: int, node: NodeId) -> bool:
        """Return whether the rule `nodes` allows this node for all VMs of the part."""
        return all(each.vm.nodes is None or node in each.vm.nodes for each in self.parts[part])

    def obstacle_to_move(self, part: int, to: NodeId) -> tuple[Obstacle, str] | None:
        """Return why the part cannot move to this node now, or None."""
        self.work += 1
        movers = self.vms_to_move(part, to)
        stay = (each.fixed or to in each.avoids or self.where[each.vm.name] not in self.usable for each in movers)
        if not movers or to not in self.usable or any(stay):
            return Obstacle.IMMOVABLE, ""
        return self.account.obstacle_on_node(self._cached_unit(movers), to)

    def allowed_targets(self, part: int) -> Iterator[NodeId]:
        """Yield the allowed nodes in the planner's order, beginning with those that have most of a split part."""
        own = self.vm_counts_by_node(part)
        ranked = (room.node for room in self.account.ranked_rooms(self._cached_unit(self.parts[part])))
        if len(own) > 1:
            ranked = (node for node in sorted(ranked, key=lambda node: -own[node]))
        for node in ranked:
            self.work += 1
            if self.is_node_allowed(part, node):
                yield node

    def best_target(self, part: int) -> NodeId | None:
        """Return the best node to which the part can move now, or None."""
        return next((node for node in self.allowed_targets(part) if self.obstacle_to_move(part, node) is None), None)

    def move_part(self, part: int, to: NodeId, cause: str) -> None:
        """Make a move that has no obstacle."""
        made = GroupMove(
            tuple(sorted((each.vm.name, self.where[each.vm.name]) for each in self.vms_to_move(part, to))), to, cause
        )
        self._put_vms_on_nodes([(name, to) for name, _ in made.vms])
        self.moves.append(made)

    def undo_moves_after(self, kept: int) -> None:
        """Take back all moves but the first `kept`."""
        while len(self.moves) > kept:
            self._put_vms_on_nodes(self.moves.pop().vms)

    def try_move_making_room(self, part: int, to: NodeId, cause: str, evictable: Callable[[int], bool] | None) -> bool:
        """Move a part, after `evictable` parts have made room if necessary. If that fails, change nothing and return False."""
        kept = len(self.moves)
        while (obstacle := self.obstacle_to_move(part, to)) is not None:
            hopeless = obstacle[0] in PERMANENT or obstacle[0] is Obstacle.IMMOVABLE or len(self.moves) - kept >= EVICTIONS_MOST
            victims = (
                ()
                if hopeless or evictable is None
                else (each for each in self._eviction_candidates(part, to, obstacle) if evictable(each))
            )
            ways = ((each, self.best_target(each)) for each in islice(victims, VICTIMS_MOST))
            victim, elsewhere = next((way for way in ways if way[1] is not None), (part, None))
            if elsewhere is None:
                self.undo_moves_after(kept)
                return False
            self.move_part(victim, elsewhere, ROOM)
        self.move_part(part, to, cause)
        return True

    def _eviction_candidates(self, part: int, node: NodeId, obstacle: tuple[Obstacle, str]) -> list[int]:
        """Return the parts whose move would lessen the obstacle: first the smallest that frees enough, last the least help."""
        others = [each for each in self.parts_on(node) if each != part]
        if obstacle[0] is Obstacle.APART:
            return [each for each in others if each == self._part[VmName(obstacle[1])]]
        missing = sum(each.vm.memory_kib for each in self.vms_to_move(part, node)) - self.account.free_kib(node)
        size = {each: self.memory_kib(each) for each in others}
        return sorted(others, key=lambda each: (max(0, missing - size[each]), len(self.parts[each]), size[each]))

    def _cached_unit(self, residents: Sequence[Resident]) -> Unit:
        names = tuple(each.vm.name for each in residents)
        if names not in self._units:
            self._units[names] = self.account.build_unit((each.vm for each in residents), CHECKED)
        return self._units[names]

    def _put_vms_on_nodes(self, places: Sequence[tuple[VmName, NodeId]]) -> None:
        """Put VMs of one part on other nodes."""
        part = self._part[places[0][0]]
        self.broken -= len(self.vm_counts_by_node(part))
        for name, to in places:
            vm = self._known[name].vm
            source = self.where[name]
            self.account.move_vm(vm, source, to)
            self._count_vm_on_node(vm, source, -1)
            self._count_vm_on_node(vm, to, 1)
            self.where[name] = to
        self.broken += len(self.vm_counts_by_node(part))

    def _count_vm_on_node(self, vm: Vm, node: NodeId, more: int) -> None:
        """Count a VM that comes to a node (1) or leaves it (-1)."""
        (self._on[node].add if more > 0 else self._on[node].discard)(vm.name)
        if vm.nodes is not None and node not in vm.nodes:
            self.broken += more
        for group in vm.apart:
            before = self._rivals[group, node]
            self._rivals[group, node] += more
            if max(before, before + more) > 1:
                self.broken += more
