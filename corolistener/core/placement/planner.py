"""Pure functions that choose new nodes for the VMs of lost nodes, and decide which VMs start now.

VMs with higher priority come first, then larger ones. Each VM gets the suitable node that ranks first (core/placement/scoring).
Ties are decided by name and node id. VMs that must be together form one unit. The unit has the highest priority and the total
size of these VMs. The unit is placed as a whole or not at all. If VMs of the group already run, the unit must go to one of
their nodes. A VM that fits on no node is listed in `Plan.owed` with the reasons, and is planned again with all other lost VMs
when capacity changes. Running VMs are never moved to make room for a lost VM.

`plan_placements` also answers "what if these nodes fail?": omit the nodes from `nodes`, and pass their VMs in `lost`. A drain
is planned like the loss of one node. core/placement/losses makes a plan for every loss of N nodes."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.placement.account import Account, Unit
from corolistener.core.placement.obstacles import Refusal
from corolistener.core.placement.scoring import Choice, reason_for_choice
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Grounds:
    """Why a VM was placed on a node.

    - `unit`: the VMs that were placed together, including this VM.
    - `joined`: for Choice.TOGETHER, the running VM whose node the unit must share; else ''.
    - `left_kib`: the node's free memory after the placement.
    - `passed`: why the better nodes were rejected.
    """

    choice: Choice
    unit: tuple[VmName, ...]
    joined: str
    left_kib: int
    passed: tuple[Refusal, ...]


@dataclass(frozen=True, slots=True)
class Placement:
    """A VM and its node. `reason`: None if it is unknown, or if the planner did not choose the node."""

    vm: Vm
    node: NodeId
    reason: Grounds | None = None


@dataclass(frozen=True, slots=True)
class Unplaced:
    """A VM that does not fit on any node.

    - `unit`: the VMs that must be placed together, including this VM.
    - `refusals`: why the unit does not fit; empty if there are no nodes.
    """

    vm: Vm
    refusals: tuple[Refusal, ...]
    unit: tuple[VmName, ...]


@dataclass(frozen=True, slots=True)
class Plan:
    """The result of planning. Each VM to place is either in `placements` or in `owed` (it fits on no node)."""

    placements: tuple[Placement, ...]
    owed: tuple[Unplaced, ...]


def plan_placements(nodes: Iterable[Capacity], running: Iterable[Placement], lost: Iterable[Vm]) -> Plan:
    """Choose nodes for the VMs in `lost`.

    - `nodes`: the members that may get VMs.
    - `running`: all VMs that use or will use memory on a node, including suspended VMs and placed VMs that have not started. A
      migrating VM is listed for both its nodes. VMs on nodes outside `nodes` are included because their groups affect the plan.

    Raises ValueError if a VM is in `lost` twice, or in both `lost` and `running`, because the VM could then start twice. Also
    raises ValueError if a node is listed twice.
    """
    nodes = tuple(nodes)
    lost = tuple(lost)
    vms = {vm.name: vm for vm in lost}
    if len(vms) < len(lost):
        raise ValueError("a lost VM is listed twice")
    if len({each.node for each in nodes}) < len(nodes):
        raise ValueError("a node is listed twice")
    there = [(each.vm, each.node) for each in running]
    for vm, _ in there:
        if vm.name in vms:
            raise ValueError(f"VM {vm.name} is listed as both lost and running")
    account = Account(nodes)
    account.record_existing_vms(there)
    placements: list[Placement] = []
    owed: list[Unplaced] = []
    for unit in sorted((account.build_unit(part) for part in split_by_affinity(vms)), key=_urgency_key):
        room, refusals = account.place_unit(unit)
        if room is None:
            owed += (Unplaced(vm, refusals, unit.names) for vm in unit.vms)
            continue
        joined = next((name for name, node, _ in unit.mates if node == room.node), "")
        grounds = Grounds(reason_for_choice(unit.ranks, unit.mates, room.node), unit.names, joined, room.memory_kib, refusals)
        placements += (Placement(vm, room.node, grounds) for vm in unit.vms)
    return Plan(tuple(placements), tuple(owed))


def placements_to_start_now(
    placed: Iterable[Placement], starting: Iterable[Placement], parallel_starts: int
) -> tuple[Placement, ...]:
    """Return the placements whose VMs may start now.

    A VM waits while a VM with a lower start order is waiting or starting on any node. At most `parallel_starts` (1 or more) VMs
    start on a node at once: higher priority first, then larger VMs.

    `placed` lists the VMs that do not run yet, and can overlap with `starting`. The caller must omit a VM that has no node or
    failed to start, until that VM is placed again. Otherwise a VM that cannot start would delay other VMs.
    """
    starting = tuple(starting)
    begun = {each.vm.name for each in starting}
    waiting = sorted((each for each in placed if each.vm.name not in begun), key=_start_order_key)
    first = min((each.vm.start_order for each in (*waiting, *starting)), default=0)
    busy = Counter(each.node for each in starting)
    found = []
    for each in waiting:
        if each.vm.start_order == first and busy[each.node] < parallel_starts:
            busy[each.node] += 1
            found.append(each)
    return tuple(found)


def _urgency_key(unit: Unit) -> tuple[int, int, VmName]:
    return -unit.priority, -unit.memory_kib, unit.names[0]


def _start_order_key(each: Placement) -> tuple[int, int, int, VmName]:
    return each.vm.start_order, -each.vm.priority, -each.vm.memory_kib, each.vm.name


def split_by_affinity(vms: dict[VmName, Vm]) -> list[list[Vm]]:
    """Split the VMs into sets that must share a node. Affinity groups that have a VM in common form one set."""
    members = defaultdict(list)
    for vm in vms.values():
        for group in vm.together:
            members[group].append(vm)
    parts = []
    seen = set[VmName]()
    for vm in vms.values():
        if not vm.together:
            parts.append([vm])
            continue
        if vm.name in seen:
            continue
        part = [vm]
        groups = set[str]()
        at = 0
        seen.add(vm.name)
        while at < len(part):
            for group in part[at].together - groups:
                fresh = [other for other in members[group] if other.name not in seen]
                seen.update(other.name for other in fresh)
                part += fresh
                groups.add(group)
            at += 1
        parts.append(part)
    return parts
