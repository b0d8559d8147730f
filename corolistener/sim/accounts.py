"""Calculations for the checkers, independent of the core: majorities of votes, and the nodes on which a VM fits.

A checker that reused the core's planner or majority calculation would miss the bugs in that code. For example, a planner that
refuses every placement would make every stopped VM look correct.
"""

from collections.abc import Collection
from functools import lru_cache
from typing import TYPE_CHECKING

from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId
from corolistener.sim.conffile import cluster_of
from corolistener.sim.votequorum import QuorumOptions

if TYPE_CHECKING:
    from corolistener.sim.vms import Estate
    from corolistener.sim.world import World

CPU_OVERCOMMIT = 16
"""Virtual CPUs per real CPU, as in the default settings."""


def votes(world: "World", nodes: Collection[NodeId]) -> int:
    """Return the total votes of these nodes according to the initial corosync.conf."""
    return _votes(world.options.quorum, nodes)


def _votes(options: QuorumOptions, nodes: Collection[NodeId]) -> int:
    return sum(options.votes[node - 1] for node in nodes) if options.votes else len(nodes)


def voters(world: "World") -> frozenset[NodeId]:
    """Return the nodes listed in the newest corosync.conf on any disk."""
    return _newest(tuple(machine.disk.text for machine in world.machines.values())).intersection(world.machines)


@lru_cache(maxsize=512)
def _newest(texts: tuple[bytes, ...]) -> frozenset[NodeId]:
    files = [cluster_of(text) for text in set(texts)]
    newest = max(file.id.version for file in files)
    return frozenset(entry.id for file in files if file.id.version == newest for entry in file.nodes)


@lru_cache(maxsize=512)
def _listed(text: bytes) -> frozenset[NodeId]:
    return frozenset(entry.id for entry in cluster_of(text).nodes)


def kept(world: "World", nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes have more than half of all nodes' votes."""
    every = voters(world)
    return 2 * votes(world, every & set(nodes)) > votes(world, every)


def irreplaceable(world: "World", nodes: Collection[NodeId]) -> bool:
    """Return whether `nodes` have a majority of the votes of all nodes that are recorded in any ledger. If so, the rest of the
    cluster cannot continue without `nodes`."""
    known = {node for machine in world.machines.values() for node in machine.memory.ledger.known}
    return 2 * votes(world, known & set(nodes)) > votes(world, known)


def durable(world: "World", disks: Collection[NodeId], asked: NodeId) -> bool:
    """Return whether data stored on the nodes `disks` is durable: every possible majority includes one of these nodes.

    `disks` must have a majority of the votes in both of the following sets:
    - the nodes recorded in the newest ledger on `disks`;
    - the same nodes plus the nodelist of one corosync.conf, which can be the file of `asked` or of any node in `disks`.

    A stricter rule would report false violations while the nodelist changes.
    """
    if not disks:
        return False
    known = set(max((world.machines[node].memory for node in disks), key=lambda memory: memory.version).ledger.known)
    lists = [known | _listed(world.machines[node].disk.text) for node in (asked, *disks)]
    alone = 2 * votes(world, known & set(disks)) > votes(world, known)
    return alone and any(2 * votes(world, each & set(disks)) > votes(world, each) for each in lists)


@lru_cache(maxsize=512)
def most(options: QuorumOptions, nodes: tuple[NodeId, ...], device: bool, every: frozenset[NodeId]) -> bool:
    """Return whether `nodes` have a majority of all votes.

    - `device`: True if the quorum device votes for `nodes`.
    - `every`: all nodes that have votes.
    """
    more = options.device
    return 2 * (_votes(options, every & set(nodes)) + more * device) > _votes(options, every) + more


def in_most(world: "World", node: NodeId, every: frozenset[NodeId]) -> bool:
    """Return whether this node is in an intact ring that has more than half of all votes.

    The total counts the voting nodes in `every`, and always the nodes that are recorded in this node's ledger.
    """
    corosync = world.totem.nodes.get(node)
    if corosync is None or not world.totem.lives(corosync.ring):
        return False
    machine, device = world.machines[node], world.totem.arbiter.holder is corosync.ring
    known = frozenset(machine.memory.ledger.known)
    return _in_most(world.options.quorum, corosync.ring.nodes, device, every, _listed(machine.disk.text), known)


@lru_cache(maxsize=512)
def _in_most(
    options: QuorumOptions,
    nodes: tuple[NodeId, ...],
    device: bool,
    every: frozenset[NodeId],
    own: frozenset[NodeId],
    known: frozenset[NodeId],
) -> bool:
    # While one node is being added or removed, both the old and the new nodelist are valid, because their majorities overlap.
    lists = (every, own) if len(every ^ own) == 1 else (every,)
    return any(most(options, nodes, device, each | known) for each in lists)


def taker(estate: "Estate", members: Collection[NodeId], ledger: Ledger, row: Placed) -> NodeId | None:
    """Return a member with room for this lost VM and for the VMs that must run on the same node; None if no member has room.

    A VM that should be running (`on` in its ledger row) uses capacity on each node that may have an instance of it (`holders`).
    Other lost VMs use no capacity.
    """
    rows = [each for each in ledger.placements.values() if each.on]
    unit = _unit(row, [each for each in rows if _lost(each, members)])
    names = {vm.name for vm in unit}
    there = [(each.vm, node) for each in rows if each.vm.name not in names for node in each.holders if node in members]
    if _contradictory(unit):
        return None
    able = (node for node in sorted(members) if node not in ledger.maintenance)
    return next((node for node in able if _takes(estate, node, unit, there)), None)


def fits_on(estate: "Estate", ledger: Ledger, row: Placed, node: NodeId) -> bool:
    """Return whether capacity and placement rules allow this VM on this node, given the placements of all other VMs."""
    others = [each for each in ledger.placements.values() if each.on and each is not row]
    return _takes(estate, node, [row.vm], [(each.vm, holder) for each in others for holder in each.holders])


def _lost(row: Placed, members: Collection[NodeId]) -> bool:
    return row.node not in members and not row.frozen and not row.to


def _unit(row: Placed, lost: list[Placed]) -> list[Vm]:
    """Return the VM and all other lost VMs that must share its node, directly or through a third VM."""
    unit, rest = [row.vm], [each.vm for each in lost if each.vm.name != row.vm.name]
    for vm in unit:  # the list grows during the loop
        near = [each for each in rest if each.together & vm.together]
        unit += near
        rest = [each for each in rest if each not in near]
    return unit


def _contradictory(unit: list[Vm]) -> bool:
    """Return whether two of these VMs, which must share a node, must also run on different nodes."""
    groups = [group for vm in unit for group in vm.apart]
    return len(set(groups)) < len(groups)


def _takes(estate: "Estate", node: NodeId, unit: list[Vm], there: list[tuple[Vm, NodeId]]) -> bool:
    mine = [vm for vm, at in there if at == node]
    together = frozenset[str]().union(*(vm.together for vm in unit))
    if any(at != node and vm.together & together for vm, at in there):
        return False
    if not all(_may_run(estate, node, vm) for vm in unit):
        return False
    if any(vm.apart & other.apart for vm in unit for other in mine):
        return False
    return _has_room(estate, node, [*mine, *unit])


def _may_run(estate: "Estate", node: NodeId, vm: Vm) -> bool:
    """Return whether the VM is allowed on this node, and the node reaches the VM's storage."""
    return (vm.nodes is None or node in vm.nodes) and vm.storages <= estate.nodes[node].hypervisor.storages


def _has_room(estate: "Estate", node: NodeId, every: list[Vm]) -> bool:
    """Return whether the node's VM limit, CPUs and memory are enough for all these VMs."""
    options = estate.options
    within_limit = options.vm_limit is None or len(every) <= options.vm_limit
    enough_cpus = sum(vm.cpus for vm in every) <= options.cpus * CPU_OVERCOMMIT
    return within_limit and enough_cpus and sum(vm.memory_kib for vm in every) <= options.memory_of(node)
