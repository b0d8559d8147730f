"""Free capacity of the nodes while a plan is made, and why a VM does not fit on a node.

By default, memory is not overcommitted: if a VM does not get its memory, other VMs on the node fail too. CPUs are
overcommitted, because VMs rarely need all of their CPUs at once, and after a failure a slow VM is better than a stopped one.
The default limit is 16 times the node's CPUs. OpenStack's scheduler used the same default for years. Ordinary hosting stays
below this limit. The limit only prevents a node with few CPUs and much memory from getting all VMs."""

from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any

from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.placement.constraints import CONSTRAINTS, Constraint, Mates, Room, Together
from corolistener.core.placement.obstacles import Obstacle, Refusal
from corolistener.core.placement.scoring import Ranks, freest_first_key, rank_nodes
from corolistener.ids import NodeId, VmName

UNLIMITED = 1 << 62
Check = tuple[Callable[[Any, Room], str | None], Any, Obstacle]
"""One placement check: a constraint's `excludes` method, the VMs' requirement, and the obstacle to report on failure."""


@dataclass(frozen=True, slots=True)
class Unit:
    """VMs that are placed together on one node, or not at all.

    - `wants`: one pair for each constraint that applies: the index in `CONSTRAINTS`, and what the VMs require of a node.
    - `mates`: the running VMs whose node the unit must share.
    - `ranks`: the nodes that are tried first (core/placement/scoring).
    """

    vms: tuple[Vm, ...]
    names: tuple[VmName, ...]
    priority: int
    memory_kib: int
    cpus: int
    wants: tuple[tuple[int, Any], ...]
    mates: Mates
    ranks: Ranks


class Account:
    """Free capacity and groups of all nodes, for one plan. Every placed unit reduces the free capacity."""

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._rooms = {each.node: _room_of_empty_node(each) for each in nodes}
        self._constraints = [constraint(nodes) for constraint in CONSTRAINTS]
        self._together = next(at for at, constraint in enumerate(CONSTRAINTS) if constraint is Together)
        self._holding = [each for each in self._constraints if type(each).record_placements is not Constraint.record_placements]
        self._order: list[Room] = []
        self._refused: dict[Hashable, tuple[Refusal, ...]] = {}
        self._passed: dict[Hashable, tuple[int, Counter[tuple[Obstacle, str]]]] = {}
        """For each `Unit.wants`: how many of the first nodes in `_order` it excludes, and why."""

    def record_existing_vms(self, there: Sequence[tuple[Vm, NodeId]]) -> None:
        """Record the capacity and groups of VMs that are already on nodes. Must be called before the first call of
        `place_unit`."""
        for vm, node in there:
            if (room := self._rooms.get(node)) is not None:
                room.subtract_resources(vm.memory_kib, vm.cpus, 1)
        for constraint in self._holding:
            constraint.record_placements(there)

    def build_unit(self, vms: Iterable[Vm], only: Container[Obstacle] | None = None) -> Unit:
        """Return `vms` as one unit, with the unit's requirements for a node. `only` selects some of the constraints."""
        vms = tuple(sorted(vms, key=lambda vm: vm.name))
        asked = ((at, each) for at, each in enumerate(self._constraints) if only is None or each.obstacle in only)
        wants = {at: wanted for at, each in asked if (wanted := each.requirement_of(vms))}
        mates = wants.get(self._together, ())
        return Unit(
            vms=vms,
            names=tuple(vm.name for vm in vms),
            priority=max(vm.priority for vm in vms),
            memory_kib=sum(vm.memory_kib for vm in vms),
            cpus=sum(vm.cpus for vm in vms),
            wants=tuple(wants.items()),
            mates=mates,
            ranks=rank_nodes(vms, mates),
        )

    def place_unit(self, unit: Unit) -> tuple[Room | None, tuple[Refusal, ...]]:
        """Place a unit on the best suitable node (core/placement/scoring).

        Return that node (None if no node is suitable), and the reasons why the nodes tried before it were rejected.
        """
        order = self._rooms_freest_first()
        # Cache key for refusals: the number of nodes with enough free memory for the unit, and the unit's requirements.
        # Units with the same key are refused for the same reasons until some unit is placed.
        # Without this cache, a full cluster would check each node for each VM.
        shape = bisect_right(order, (-unit.memory_kib, UNLIMITED), key=freest_first_key), unit.wants
        if (known := self._refused.get(shape)) is not None:
            return None, known
        skipped, passed = (0, None) if unit.ranks else self._passed.get(unit.wants, (0, None))
        met = Counter(passed)
        checks = self._checks_for_unit(unit)
        for room in self.ranked_rooms(unit) if unit.ranks else islice(order, skipped, None):
            obstacle = _first_obstacle(checks, unit.memory_kib, room)
            if obstacle is None:
                if met and not unit.ranks:  # memory was not the obstacle, because these nodes have more than this one
                    self._passed[unit.wants] = met.total(), met
                for vm in unit.vms:
                    self.move_vm(vm, None, room.node)
                return room, _sorted_refusals(met)
            met[obstacle] += 1
        self._refused[shape] = _sorted_refusals(met)
        return None, self._refused[shape]

    def ranked_rooms(self, unit: Unit) -> Iterable[Room]:
        """Return all nodes in the order in which the unit tries them. The result is valid until a VM is placed or moved."""
        order = self._rooms_freest_first()
        scored = (self._rooms[node] for node in unit.ranks if node in self._rooms)
        first = sorted(scored, key=lambda room: (unit.ranks[room.node], freest_first_key(room)))
        return chain(first, (room for room in order if room.node not in unit.ranks))

    def move_vm(self, vm: Vm, source: NodeId | None, target: NodeId) -> None:
        """Record that a VM goes to `target`, whether it fits or not. `source` is None if it was on no node."""
        self._refused.clear()
        for constraint in self._holding:
            if source is not None:
                constraint.forget_placement(vm, source)
            constraint.record_placements([(vm, target)])
        for node, sign in ((source, -1), (target, 1)):
            if node is not None and (room := self._rooms.get(node)) is not None:
                order = self._rooms_freest_first()
                at = bisect_left(order, freest_first_key(room), key=freest_first_key)
                del order[at]
                room.subtract_resources(sign * vm.memory_kib, sign * vm.cpus, sign)
                insort(order, room, key=freest_first_key)
                self._passed = {wants: each for wants, each in self._passed.items() if source is None and each[0] <= at}

    def free_kib(self, node: NodeId) -> int:
        """Return the free memory of a node."""
        return self._rooms[node].memory_kib

    def obstacle_on_node(self, unit: Unit, node: NodeId) -> tuple[Obstacle, str] | None:
        """Return the first reason why the unit does not fit on this node, or None."""
        return _first_obstacle(self._checks_for_unit(unit), unit.memory_kib, self._rooms[node])

    def obstacles_by_node(self, unit: Unit) -> list[tuple[Room, tuple[Obstacle, str] | None]]:
        """Return all nodes, sorted by id, each with the first reason why the unit does not fit there, or with None."""
        checks = self._checks_for_unit(unit)
        return [
            (self._rooms[node], _first_obstacle(checks, unit.memory_kib, self._rooms[node])) for node in sorted(self._rooms)
        ]

    def refusals_if_pinned(self, unit: Unit, home: NodeId) -> tuple[Refusal, ...]:
        """Return why the unit's requirements exclude every node but `home`, whatever memory is free; () if they do not."""
        met: Counter[tuple[Obstacle, str]] = Counter()
        checks = self._checks_for_unit(unit)
        for room in self._rooms.values():
            if room.node != home:
                if (obstacle := _first_obstacle(checks, room.memory_kib, room)) is None:
                    return ()
                met[obstacle] += 1
        return _sorted_refusals(met)

    def _rooms_freest_first(self) -> list[Room]:
        self._order = self._order or sorted(self._rooms.values(), key=freest_first_key)
        return self._order

    def _checks_for_unit(self, unit: Unit) -> list[Check]:
        return [(self._constraints[at].why_excluded, wanted, self._constraints[at].obstacle) for at, wanted in unit.wants]


def _first_obstacle(checks: Iterable[Check], memory_kib: int, room: Room) -> tuple[Obstacle, str] | None:
    for excludes, wanted, obstacle in checks:
        if (subject := excludes(wanted, room)) is not None:
            return obstacle, subject
    return (Obstacle.MEMORY, "") if room.memory_kib < memory_kib else None


def _room_of_empty_node(capacity: Capacity) -> Room:
    return Room(
        node=capacity.node,
        memory_kib=capacity.usable_kib,
        cpus=capacity.cpus * capacity.cpu_overcommit_percent // 100,
        vms=UNLIMITED if capacity.vm_limit is None else capacity.vm_limit,
        storages=capacity.storages,
        lacks=capacity.lacks,
    )


def _sorted_refusals(met: Mapping[tuple[Obstacle, str], int]) -> tuple[Refusal, ...]:
    """Return the reasons why nodes were rejected. The reason that applies to the most nodes comes first."""
    found = (Refusal(obstacle, nodes, subject) for (obstacle, subject), nodes in met.items())
    return tuple(sorted(found, key=lambda each: (-each.nodes, each.obstacle.value, each.subject)))
