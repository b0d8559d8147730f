"""Proves by counting that the VMs fit after any losses, without trying the losses.

The planner leaves a unit down only if every suitable node that is left is full. A node gets full only by VMs of the lost nodes,
and these are the same VMs in whatever order the nodes are lost. So a unit is safe if they are too few to fill all its nodes.
Each step of the count errs against the cluster: the proof may fail although the VMs would fit, but not the other way round.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping
from dataclasses import replace
from itertools import accumulate
from math import gcd
from typing import NamedTuple

from corolistener.core.placement.account import Account, Unit
from corolistener.core.placement.layout import Layout, Pinned
from corolistener.core.placement.obstacles import PERMANENT, Obstacle
from corolistener.ids import NodeId

Size = tuple[int, ...]
"""An amount of each resource: memory, CPUs, and the number of VMs."""
RESOURCES = range(3)
NOTHING = (0, 0, 0)
ANYWHERE = NodeId(0)
"""As the home of a unit: the unit may be on any node."""
WORK_PER_NODE = 4


class Kind(NamedTuple):
    """Units that the same nodes suit.

    - `free`: the free resources of these nodes.
    - `groups`: the `apart` groups of each unit.
    - `homes`: for each node with such units, the most that one of them needs of each resource.
    """

    free: Mapping[NodeId, Size]
    groups: frozenset[str]
    homes: dict[NodeId, Size]


class Reserve:
    """The free resources of a layout, and what each node would hand over to the others."""

    def __init__(self, layout: Layout, pinned: Pinned) -> None:
        self._account = Account(layout.takers)
        self._account.record_existing_vms(layout.vms)
        self._kinds: dict[Hashable, tuple[Unit, dict[NodeId, Size]]] = {}
        self._loads: dict[NodeId, Size] = {}
        self._apart = defaultdict[str, Counter[NodeId]](Counter)
        sizes = {NOTHING}
        for node, vms in layout.units_by_node(pinned.keys()):
            unit = self._account.build_unit(vms, PERMANENT | {Obstacle.APART})
            size = unit.memory_kib, unit.cpus, len(vms)
            sizes.add(size)
            homes = self._kinds.setdefault(unit.wants, (unit, {}))[1]
            homes[node] = tuple(map(max, size, homes.get(node, NOTHING)))
            self._loads[node] = tuple(map(int.__add__, size, self._loads.get(node, NOTHING)))
            for group in _apart_groups(unit):
                self._apart[group][node] += 1
        self._steps = [gcd(*amounts) or 1 for amounts in zip(*sizes, strict=True)]
        self._nodes = {*self._loads, *(each.node for each in layout.takers)}
        self._split = _has_split_together_group(layout, pinned)

    def count_covered_losses(self, most: int, work: int) -> int:
        """Return the largest number of losses, up to `most`, that is proven harmless within the limit of `work`."""
        if self._split:
            return 0
        left = work // (WORK_PER_NODE * max(1, len(self._nodes)))
        for unit, homes in self._kinds.values():
            rooms = (
                room for room, obstacle in self._account.obstacles_by_node(replace(unit, memory_kib=0)) if obstacle is None
            )
            kind = Kind({room.node: (room.memory_kib, room.cpus, room.vms) for room in rooms}, _apart_groups(unit), homes)
            largest = tuple(map(max, NOTHING, *homes.values()))
            # One rough count settles most kinds. The others get a closer count for each home.
            unsettled = [] if self._is_unit_sure_to_fit(kind, ANYWHERE, largest, most) else list(homes.items())
            left -= 1
            while most and unsettled and left >= 0:
                left -= 1
                if self._is_unit_sure_to_fit(kind, *unsettled[-1], most - 1):
                    unsettled.pop()
                else:
                    most -= 1
            if not most or left < 0:
                return 0
        return most

    def _is_unit_sure_to_fit(self, kind: Kind, home: NodeId, size: Size, others: int) -> bool:
        """Return whether a unit of this size finds a node after the loss of its home and of any `others` further nodes."""
        nodes = self._nodes - {home}
        spare = {node: free for node, free in kind.free.items() if node != home and all(map(int.__ge__, free, size))}
        if not spare:
            return False
        # Each unit of the same `apart` group that moves closes one more node.
        rivals = sum((self._apart[group] for group in kind.groups), Counter[NodeId]())
        shut = rivals[home] - len(kind.groups) if home != ANYWHERE else 0
        counts = []
        for at, step in zip(RESOURCES, self._steps, strict=True):
            fills = {node: ((free[at] - size[at]) // step + 1) * step for node, free in spare.items()}
            loads = {node: self._loads.get(node, NOTHING)[at] for node in nodes}
            own = self._loads[home][at] - size[at] if home != ANYWHERE else 0
            filled = bisect_right(list(accumulate(sorted(fills.values()))), own + _sum_of_largest(list(loads.values()), others))
            counts.append((fills, loads, own, filled))
        shut += sum(filled for *_, filled in counts)
        # Count one resource exactly. Assume that the other resources and the groups close the nodes with the most of it.
        for fills, loads, own, filled in counts:
            roomiest = max(fills.values())
            harm = [loads[node] + fills.get(node, 0) + rivals.get(node, 0) * roomiest for node in nodes]
            if sum(fills.values()) > own + _sum_of_largest(harm, others) + (shut - filled) * roomiest:
                return True
        return False


def _sum_of_largest(amounts: list[int], count: int) -> int:
    return sum(sorted(amounts, reverse=True)[:count])


def _apart_groups(unit: Unit) -> frozenset[str]:
    return frozenset[str]().union(*(vm.apart for vm in unit.vms))


def _has_split_together_group(layout: Layout, pinned: Pinned) -> bool:
    """Return whether a VM that can fail over has its `together` group on several nodes. The count does not cover that."""
    grouped = [(group, vm.name, node) for vm, node in layout.vms for group in vm.together]
    homes = Counter(group for group, _ in {(group, node) for group, _, node in grouped})
    return any(homes[group] > 1 and name not in pinned for group, name, _ in grouped)
