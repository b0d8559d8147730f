"""Finds contradictory VM policies, which would prevent VMs from running even with unlimited capacity.

Each policy change is checked at once, because the planner would find the contradiction only after a node was lost."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership import presence
from corolistener.core.model.vm import Vm
from corolistener.core.placement import planner
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.ids import NodeId, VmName


def why_policy_is_impossible(s: LedgerScope, request: PolicyRequest, also: Collection[VmName] = ()) -> str:
    """Return why the VM could never run after this policy change; '' if the change is acceptable.

    If the VM's policy was already contradictory, the change is accepted, because an operator can correct the VMs involved only
    one at a time. `also`: the other VMs that get the same change.
    """
    rows = s.replica.ledger.placements
    vms = {name: row.vm for name, row in rows.items() if row.on or name == request.name or name in also}
    before = vms.setdefault(request.name, Vm(request.name, 0))
    after = _with_new_policy(before, request)
    nodes = [entry.id for entry in s.in_force.nodes]
    names = {entry.id: presence.node_name(s, entry.id) for entry in s.in_force.nodes}
    changed = {name: _with_new_policy(vms[name], request) for name in (request.name, *also) if name in vms}
    if all(vm == vms[name] for name, vm in changed.items()):
        return ""
    why = _find_contradiction(vms | changed, after, nodes, names)
    return "" if why and _find_contradiction(vms, before, nodes, names) else why


def _with_new_policy(vm: Vm, request: PolicyRequest) -> Vm:
    policy = request.policy
    return replace(
        vm,
        together=vm.together if policy.together is None else policy.together,
        apart=vm.apart if policy.apart is None else policy.apart,
        nodes=vm.nodes if policy.nodes is None else policy.nodes or None,
    )


def _find_contradiction(vms: Mapping[VmName, Vm], vm: Vm, nodes: Collection[NodeId], names: Mapping[NodeId, str]) -> str:
    if both := vm.together & vm.apart:
        return f"{vm.name} cannot be together with the VMs of group {min(both)} and apart from them"
    parts = planner.split_by_affinity(dict(vms))
    own = next(part for part in parts if vm in part)
    for group, number in Counter(group for each in own for group in each.apart).items():
        if number > 1:
            pair = [each.name for each in own if group in each.apart][:2]
            return f"{' and '.join(sorted(pair))} cannot be together and, because of group {group}, apart"
    if not _allowed_nodes(own, nodes):
        limits = [f"{each.name} only on {_format_node_names(each.nodes, names)}" for each in own if each.nodes is not None]
        return f"no node is left for {' and '.join(sorted(each.name for each in own))}: {', '.join(limits)}"
    return _why_too_few_nodes(own, parts, nodes, names)


def _why_too_few_nodes(own: list[Vm], parts: list[list[Vm]], nodes: Collection[NodeId], names: Mapping[NodeId, str]) -> str:
    """Return why the allowed nodes are too few for an anti-affinity group of the VMs in `own`; '' if they are enough."""
    for group in sorted({group for each in own for group in each.apart}):
        members = [part for part in parts if any(group in each.apart for each in part)]
        choices = [_allowed_nodes(part, nodes) for part in members]
        there = set[NodeId]().union(*choices)
        if len(members) > len(there) or not _can_pick_distinct_nodes(choices):
            return (
                f"the {len(members)} VMs of group {group} cannot be apart: "
                f"they may run only on {_format_node_names(there, names)}"
            )
    return ""


def _allowed_nodes(part: Iterable[Vm], nodes: Collection[NodeId]) -> set[NodeId]:
    """Return the nodes on which all of these VMs may run."""
    return set(nodes).intersection(*(vm.nodes for vm in part if vm.nodes is not None))


def _can_pick_distinct_nodes(choices: list[set[NodeId]]) -> bool:
    """Return whether a different node can be chosen from each set (bipartite matching, by augmenting paths)."""
    taken: dict[NodeId, int] = {}

    def try_assign_node(which: int, tried: set[NodeId]) -> bool:
        for node in sorted(choices[which] - tried):
            tried.add(node)
            if node not in taken or try_assign_node(taken[node], tried):
                taken[node] = which
                return True
        return False

    return all(try_assign_node(which, set()) for which in range(len(choices)))


def _format_node_names(nodes: Iterable[NodeId], names: Mapping[NodeId, str]) -> str:
    return ", ".join(names.get(node, f"node {node}") for node in sorted(nodes)) or "no node"
