"""Calculates the free capacity for VMs. A checker that reused the core's planner would miss its bugs: if the planner wrongly
refused every placement, such a checker would accept that no VM runs."""

from collections.abc import Collection

from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId
from corolistener.sim.world.vms import VmWorld

CPU_OVERCOMMIT = 16
"""Virtual CPUs per real CPU, as in the default settings."""


def find_member_with_room(vm_world: VmWorld, members: Collection[NodeId], ledger: Ledger, row: Placed) -> NodeId | None:
    """Return a member with room for this lost VM and for all VMs that must run together with it; None if no member has room.

    If a VM should be running, it uses capacity on every node that may have an instance of that VM (see `holders`). Other lost
    VMs are not counted.
    """
    rows = [each for each in ledger.placements.values() if each.on]
    unit = _affinity_unit(row, [each for each in rows if _is_lost_vm(each, members)])
    names = {vm.name for vm in unit}
    there = [(each.vm, node) for each in rows if each.vm.name not in names for node in each.holders if node in members]
    if _has_conflicting_rules(unit):
        return None
    able = (node for node in sorted(members) if node not in ledger.maintenance)
    return next((node for node in able if _can_node_take(vm_world, node, unit, there)), None)


def fits_on(vm_world: VmWorld, ledger: Ledger, row: Placed, node: NodeId) -> bool:
    """Return whether capacity and placement rules allow this VM on this node, given the placements of all other VMs."""
    others = [each for each in ledger.placements.values() if each.on and each is not row]
    return _can_node_take(vm_world, node, [row.vm], [(each.vm, holder) for each in others for holder in each.holders])


def _is_lost_vm(row: Placed, members: Collection[NodeId]) -> bool:
    return row.node not in members and not row.frozen and not row.to


def _affinity_unit(row: Placed, lost: list[Placed]) -> list[Vm]:
    """Return the VM and all lost VMs that must run on the same node as this VM, directly or because of a third VM."""
    unit = [row.vm]
    rest = [each.vm for each in lost if each.vm.name != row.vm.name]
    for vm in unit:  # the list grows during the loop
        near = [each for each in rest if each.together & vm.together]
        unit += near
        rest = [each for each in rest if each not in near]
    return unit


def _has_conflicting_rules(unit: list[Vm]) -> bool:
    """Return whether the placement rules conflict: these VMs must share a node, but two of them must be kept apart."""
    groups = [group for vm in unit for group in vm.apart]
    return len(set(groups)) < len(groups)


def _can_node_take(vm_world: VmWorld, node: NodeId, unit: list[Vm], there: list[tuple[Vm, NodeId]]) -> bool:
    mine = [vm for vm, at in there if at == node]
    together = frozenset[str]().union(*(vm.together for vm in unit))
    mates = {at for vm, at in there if vm.together & together}
    if mates and node not in mates:
        return False
    if not all(_may_run(vm_world, node, vm) for vm in unit):
        return False
    if any(vm.apart & other.apart for vm in unit for other in mine):
        return False
    return _has_room(vm_world, node, [*mine, *unit])


def _may_run(vm_world: VmWorld, node: NodeId, vm: Vm) -> bool:
    """Return whether the VM is allowed on this node, and the node reaches the VM's storage."""
    if not all(vm_world.mirrors.is_current(name, node) for name in mirrors_of(vm)):
        return False
    return (vm.nodes is None or node in vm.nodes) and vm.storages <= vm_world.nodes[node].hypervisor.storages


def _has_room(vm_world: VmWorld, node: NodeId, every: list[Vm]) -> bool:
    """Return whether the node's VM limit, CPUs and memory are enough for all these VMs."""
    options = vm_world.options
    within_limit = options.vm_limit is None or len(every) <= options.vm_limit
    enough_cpus = sum(vm.cpus for vm in every) <= options.cpus * CPU_OVERCOMMIT
    return within_limit and enough_cpus and sum(vm.memory_kib for vm in every) <= options.allowed_vm_memory_kib(node)
