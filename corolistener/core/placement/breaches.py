"""Finds the VMs that run against `nodes`, `together` or `apart`. A new rule, a manual start or a failed move causes that."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from corolistener.core.model.vm import Vm
from corolistener.core.placement import planner
from corolistener.ids import NodeId, VmName


class Breach(NamedTuple):
    """`rule`: nodes, together or apart. `other`: a VM that runs elsewhere (together) or on the same node (apart), or ''."""

    rule: str
    other: str = ""


def has_placement_rule(vm: Vm) -> bool:
    """Return whether a VM has any rule."""
    return bool(vm.together or vm.apart) or vm.nodes is not None


def find_breaches(there: Iterable[tuple[Vm, NodeId]]) -> dict[VmName, list[Breach]]:
    """Return the VMs that break a rule. Of a split `together` group, the VMs on the node with most of it break none."""
    vms = dict[VmName, Vm]()
    where = dict[VmName, NodeId]()
    found = defaultdict[VmName, list[Breach]](list)
    rivals = defaultdict[tuple[str, NodeId], list[VmName]](list)
    for vm, node in sorted((each for each in there if has_placement_rule(each[0])), key=lambda each: each[0].name):
        vms[vm.name] = vm
        where[vm.name] = node
        if vm.nodes is not None and node not in vm.nodes:
            found[vm.name].append(Breach("nodes"))
        for group in sorted(vm.apart):
            rivals[group, node].append(vm.name)
    for part in planner.split_by_affinity(vms):
        for name, other in _vms_apart_from_majority({vm.name: where[vm.name] for vm in part}):
            found[name].append(Breach("together", other))
    for names in (each for each in rivals.values() if len(each) > 1):
        for name in names:
            found[name].append(Breach("apart", names[name == names[0]]))
    return {name: list(dict.fromkeys(each)) for name, each in found.items()}


def _vms_apart_from_majority(where: dict[VmName, NodeId]) -> list[tuple[VmName, VmName]]:
    """Return the VMs of one group that are not with its majority, each with a VM on another node. A tie has no majority."""
    ranked = Counter(where.values()).most_common(2)
    if len(ranked) < 2:
        return []
    (first, most), (second, fewer) = ranked
    witness = {node: min(name for name in where if where[name] == node) for node in (first, second)}
    return [
        (name, witness[second if node == first else first]) for name, node in where.items() if node != first or most == fewer
    ]
