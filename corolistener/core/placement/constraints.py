"""The constraints that exclude nodes for VMs. Each is a class; CONSTRAINTS is the list that a plan uses.

To add a constraint, add a class here and an `Obstacle` with its text (core/placement/obstacles). Also add a key to the settings
or to the VM policy, so that operators can set the constraint. Store new per-VM data in `Vm.later` (core/model/later).
Then list the obstacle in `PERMANENT`, or count it in core/placement/reserve.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from corolistener.core.model.need_texts import free_name_need, mirror_need
from corolistener.core.model.needs import first_unmet_need, mirrors_of, needs_of, ties_of, unmet_needs
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.vm_later import Need
from corolistener.core.placement.obstacles import Obstacle
from corolistener.ids import NodeId, VmName

W = TypeVar("W", bound=Hashable)
Mates = tuple[tuple[VmName, NodeId, int], ...]
"""The nodes that have other VMs of a unit's `together` groups: the first name there, the node, and the number of these VMs."""


@dataclass(slots=True)
class Room:
    """Free capacity of a node. A value is negative if the node's VMs exceed the limit."""

    node: NodeId
    memory_kib: int
    cpus: int
    vms: int
    storages: frozenset[str]
    lacks: frozenset[str] = frozenset()

    def subtract_resources(self, memory_kib: int, cpus: int, vms: int) -> None:
        """Subtract the given resources from the node's free capacity."""
        self.memory_kib -= memory_kib
        self.cpus -= cpus
        self.vms -= vms


class Constraint(ABC, Generic[W]):
    """Base class for placement constraints. An instance is used for a single plan.

    VMs that must share a node are placed as one unit, so the argument `vms` always contains a whole unit.
    """

    obstacle: Obstacle

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        """Create the constraint for one plan. `nodes`: all nodes of the plan."""

    def record_placements(self, there: Iterable[tuple[Vm, NodeId]]) -> None:
        """Record which nodes these VMs are on. Called for existing placements and for placements made by this plan."""

    def forget_placement(self, vm: Vm, node: NodeId) -> None:
        """Record that a VM has left a node. A constraint that defines `record_placements` must define this too."""

    @abstractmethod
    def requirement_of(self, vms: Sequence[Vm]) -> W:
        """Return the VMs' requirement for a node, or a falsy value if every node fits.

        Results are used as cache keys, so equal results must exclude the same nodes."""

    @abstractmethod
    def why_excluded(self, wants: W, room: Room) -> str | None:
        """Return None if the node fits. Otherwise return the name of the storage, requirement, VM or group that excludes the
        node, or '' if there is nothing to name."""


class Contradiction(Constraint[str]):
    """Excludes every node if two VMs must be both together (affinity group) and apart (anti-affinity group)."""

    obstacle = Obstacle.CONTRADICTION

    def requirement_of(self, vms: Sequence[Vm]) -> str:
        groups = Counter(group for vm in vms for group in vm.apart)
        return min((group for group, members in groups.items() if members > 1), default="")

    def why_excluded(self, wants: str, room: Room) -> str | None:
        return wants


class Allowed(Constraint[tuple[frozenset[NodeId], ...]]):
    """The node must be one of the nodes that the VM's policy allows."""

    obstacle = Obstacle.FORBIDDEN

    def requirement_of(self, vms: Sequence[Vm]) -> tuple[frozenset[NodeId], ...]:
        # `Needs` excludes every node for a VM whose data is on its own node, and names that data.
        lists = [vm.nodes for vm in vms if vm.nodes is not None and not ties_of(vm)]
        return (frozenset.intersection(*lists),) if lists else ()

    def why_excluded(self, wants: tuple[frozenset[NodeId], ...], room: Room) -> str | None:
        return None if room.node in wants[0] else ""


class NameFree(Constraint[tuple[VmName, ...]]):
    """No other VM on the node may have the same name."""

    obstacle = Obstacle.NAME

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._lacks = frozenset[str]().union(*(each.lacks for each in nodes))

    def requirement_of(self, vms: Sequence[Vm]) -> tuple[VmName, ...]:
        return tuple(vm.name for vm in vms if free_name_need(vm.name) in self._lacks) if self._lacks else ()

    def why_excluded(self, wants: tuple[VmName, ...], room: Room) -> str | None:
        return next((name for name in wants if free_name_need(name) in room.lacks), None)


class Storage(Constraint[frozenset[str]]):
    """The node must reach all storages of the VMs."""

    obstacle = Obstacle.STORAGE

    def requirement_of(self, vms: Sequence[Vm]) -> frozenset[str]:
        return frozenset().union(*(vm.storages for vm in vms))

    def why_excluded(self, wants: frozenset[str], room: Room) -> str | None:
        return min(wants - room.storages, default=None)


class Mirrored(Constraint[frozenset[str]]):
    """The node must have a copy that counts of each mirror of the VMs (safety rule 52)."""

    obstacle = Obstacle.MIRROR

    def requirement_of(self, vms: Sequence[Vm]) -> frozenset[str]:
        return frozenset[str]().union(*map(mirrors_of, vms))

    def why_excluded(self, wants: frozenset[str], room: Room) -> str | None:
        return min((name for name in wants if mirror_need(name) in room.lacks), default=None)


class Needs(Constraint[frozenset[Need]]):
    """The node must provide what the VMs' definitions require: bridges, files, a machine type (core/model/needs)."""

    obstacle = Obstacle.NEED

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._lacks = frozenset[str]().union(*(each.lacks for each in nodes))

    def requirement_of(self, vms: Sequence[Vm]) -> frozenset[Need]:
        return frozenset[Need]().union(*(unmet_needs(needs_of(vm), self._lacks) for vm in vms))

    def why_excluded(self, wants: frozenset[Need], room: Room) -> str | None:
        return first_unmet_need(wants, room.lacks)


class Trial(Constraint[frozenset[tuple[NodeId, str]]]):
    """No trial start of the VMs may have failed on the node."""

    obstacle = Obstacle.TRIAL

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._failed = [(each.node, why, names) for each in nodes for why, names in each.refused]

    def requirement_of(self, vms: Sequence[Vm]) -> frozenset[tuple[NodeId, str]]:
        return frozenset((node, why) for node, why, names in self._failed for vm in vms if vm.name in names)

    def why_excluded(self, wants: frozenset[tuple[NodeId, str]], room: Room) -> str | None:
        return min((why for node, why in wants if node == room.node), default=None)


class Together(Constraint[Mates]):
    """VMs of a `together` group must go to a node that already has other VMs of the group.

    If the group is split, each of its nodes will do: a VM that stayed down would not mend the rule.
    """

    obstacle = Obstacle.TOGETHER

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._there: dict[str, set[tuple[VmName, NodeId]]] = {}

    def record_placements(self, there: Iterable[tuple[Vm, NodeId]]) -> None:
        for vm, node in there:
            for group in vm.together:
                self._there.setdefault(group, set()).add((vm.name, node))

    def forget_placement(self, vm: Vm, node: NodeId) -> None:
        for group in vm.together:
            self._there[group].discard((vm.name, node))

    def requirement_of(self, vms: Sequence[Vm]) -> Mates:
        names: dict[NodeId, list[VmName]] = {}
        for name, node in {each for vm in vms for group in vm.together for each in self._there.get(group, ())}:
            names.setdefault(node, []).append(name)
        return tuple(sorted((min(there), node, len(there)) for node, there in names.items())) if names else ()

    def why_excluded(self, wants: Mates, room: Room) -> str | None:
        return None if any(node == room.node for _, node, _ in wants) else wants[0][0]


class Apart(Constraint[tuple[str, ...]]):
    """VMs of the same `apart` group must be on different nodes."""

    obstacle = Obstacle.APART

    def __init__(self, nodes: Sequence[Capacity]) -> None:
        self._there: dict[tuple[str, NodeId], set[VmName]] = {}

    def record_placements(self, there: Iterable[tuple[Vm, NodeId]]) -> None:
        for vm, node in there:
            for group in vm.apart:
                self._there.setdefault((group, node), set()).add(vm.name)

    def forget_placement(self, vm: Vm, node: NodeId) -> None:
        for group in vm.apart:
            self._there[group, node].discard(vm.name)

    def requirement_of(self, vms: Sequence[Vm]) -> tuple[str, ...]:
        return tuple(sorted({group for vm in vms for group in vm.apart}))

    def why_excluded(self, wants: tuple[str, ...], room: Room) -> str | None:
        return next((min(names) for group in wants if (names := self._there.get((group, room.node)))), None)


class Limit(Constraint[int]):
    """The settings limit the number of VMs on the node."""

    obstacle = Obstacle.LIMIT

    def requirement_of(self, vms: Sequence[Vm]) -> int:
        return len(vms)

    def why_excluded(self, wants: int, room: Room) -> str | None:
        return "" if room.vms < wants else None


class Cpus(Constraint[int]):
    """The virtual CPUs of the node's VMs must stay within the overcommit limit."""

    obstacle = Obstacle.CPUS

    def requirement_of(self, vms: Sequence[Vm]) -> int:
        return sum(vm.cpus for vm in vms)

    def why_excluded(self, wants: int, room: Room) -> str | None:
        return "" if room.cpus < wants else None


CONSTRAINTS: tuple[type[Constraint[Any]], ...] = (
    Contradiction,
    Allowed,
    NameFree,
    Storage,
    Mirrored,
    Needs,
    Trial,
    Together,
    Apart,
    Limit,
    Cpus,
)
"""All constraints, in the order of `Obstacle`. Memory is checked last, by core/placement/account."""
