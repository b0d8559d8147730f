"""A snapshot of the nodes and VMs, for plans about future losses.

The snapshot shows the cluster as it will be when the moves and drains in progress have ended. It is plain data, so a client can
search it without taking the daemon's time.

A node in maintenance takes no VMs, but its vote counts until it shuts down. A VM in conflict is pinned, and so are the VMs that
must be together with a pinned one. A VM that only some other nodes can run is not pinned.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, replace

from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.placement import planner
from corolistener.core.placement.account import Account
from corolistener.core.placement.obstacles import PERMANENT, Refusal
from corolistener.core.placement.planner import Placement, Plan
from corolistener.ids import NodeId, VmName

Pinned = Mapping[VmName, tuple[Refusal, ...]]
"""The VMs that cannot fail over, each with the reasons. A frozen VM has no reasons."""


@dataclass(frozen=True, slots=True)
class Layout:
    """The nodes, and the VMs that should run.

    - `hosts`: all members with a hypervisor. `takers`: those that may get VMs.
    - `absent`: the lost nodes that still have VMs.
    - `leaving`: the nodes whose VMs do not attract the other VMs of their `together` groups.
    """

    hosts: tuple[Capacity, ...]
    takers: tuple[Capacity, ...]
    vms: tuple[tuple[Vm, NodeId], ...]
    frozen: frozenset[VmName] = frozenset()
    absent: frozenset[NodeId] = frozenset()
    leaving: frozenset[NodeId] = frozenset()

    def after_relocating(self, vms: Iterable[Vm], lost: Set[NodeId] = frozenset()) -> tuple["Layout", Plan]:
        """Return the layout after the planner has placed these VMs while the nodes in `lost` are gone, and the plan."""
        going = {vm.name: vm for vm in vms}
        away = self.leaving | lost
        staying = [
            Placement(replace(vm, together=frozenset()) if vm.together and node in away else vm, node)
            for vm, node in self.vms
            if vm.name not in going
        ]
        plan = planner.plan_placements((each for each in self.takers if each.node not in lost), staying, going.values())
        to = {each.vm.name: each.node for each in plan.placements}
        return replace(self, vms=tuple((vm, to.get(vm.name, node)) for vm, node in self.vms)), plan

    def units_by_node(self, without: Set[VmName]) -> Iterator[tuple[NodeId, list[Vm]]]:
        """Yield the VMs that would leave a node together, with that node."""
        on = defaultdict[NodeId, dict[VmName, Vm]](dict)
        for vm, node in self.vms:
            if vm.name not in without:
                on[node][vm.name] = vm
        return ((node, part) for node, vms in on.items() for part in planner.split_by_affinity(vms))

    def pinned_vms(self) -> Pinned:
        """Return the frozen VMs, and the VMs that no other host could run even if it were empty.

        A host in maintenance counts, or a maintenance could pin a VM and so pass as harmless. For the same reason, the lack of
        a second host pins nothing.
        """
        found: dict[VmName, tuple[Refusal, ...]] = dict.fromkeys(sorted(self.frozen), ())
        account = Account(self.hosts)
        for node, vms in self.units_by_node(self.frozen):
            if refusals := account.refusals_if_pinned(account.build_unit(vms, PERMANENT), node):
                found |= {vm.name: refusals for vm in vms}
        return found

    def vms_already_down(self, pinned: Pinned) -> list[VmName]:
        """Return the VMs that are down because their node is lost already."""
        return [vm.name for vm, node in self.vms if node in self.absent and vm.name not in pinned]

    def load_without_biggest_percent(self, pinned: Pinned) -> int | None:
        """Return how full the memory would be without the biggest node; None if no memory would be left."""
        sizes = sorted((each.usable_kib, each.node) for each in self.takers)
        usable = sum(size for size, _ in sizes[:-1])
        if usable <= 0:
            return None
        rest = {node for _, node in sizes[:-1]}
        gone = {sizes[-1][1], *self.absent}
        used = sum(vm.memory_kib for vm, node in self.vms if node in rest or (node in gone and vm.name not in pinned))
        return -(-100 * used // usable)
