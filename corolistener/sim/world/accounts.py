"""Calculates vote majorities and free capacity for VMs. The simulator's checkers use this module instead of the core's code.

A checker that reused the core's planner or majority calculation would miss the bugs in that code. For example, if the planner
wrongly refused every placement, such a checker would accept that no VM runs.
"""

from collections.abc import Collection, Set
from functools import lru_cache
from statistics import mode
from typing import TYPE_CHECKING, NamedTuple

from corolistener.core.model.rows import Ledger, Placed, Proven
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.machine.conffile import cluster_of

if TYPE_CHECKING:
    from corolistener.sim.world.vms import VmWorld
    from corolistener.sim.world.world import World

CPU_OVERCOMMIT = 16
"""Virtual CPUs per real CPU, as in the default settings."""


class Voters(NamedTuple):
    """A nodelist and its votes.

    - `unequal`: (node, votes) for each node that does not have exactly one vote.
    - `device`: the votes of the quorum device.
    """

    nodes: frozenset[NodeId]
    unequal: frozenset[tuple[NodeId, int]]
    device: int

    def votes(self, nodes: Collection[NodeId]) -> int:
        """Return the total votes of these nodes."""
        return len(nodes) + sum(votes - 1 for node, votes in self.unequal if node in nodes) if self.unequal else len(nodes)

    def majority(self, nodes: Collection[NodeId], among: Set[NodeId]) -> bool:
        """Return whether `nodes` have more than half of the votes of `among`. The quorum device does not count."""
        return 2 * self.votes(among & set(nodes)) > self.votes(among)


def voters(world: "World") -> Voters:
    """Return the nodes and votes of the newest corosync.conf on any disk."""
    texts = tuple(machine.disk.text for machine in world.machines.values())
    return _newest(texts, tuple(world.machines), world.options.quorum)


@lru_cache(maxsize=512)
def _newest(texts: tuple[bytes, ...], machines: tuple[NodeId, ...], initial: QuorumOptions) -> Voters:
    version = max(cluster_of(text).id.version for text in texts)
    newest = [_listed(text, initial) for text in texts if cluster_of(text).id.version == version]
    nodes = frozenset(machines) & frozenset[NodeId]().union(*(each.nodes for each in set(newest)))
    return mode(newest)._replace(nodes=nodes)  # if files of this version differ, use the most common vote counts


@lru_cache(maxsize=512)
def _listed(text: bytes, initial: QuorumOptions) -> Voters:
    """Return the nodes and votes of a corosync.conf. An unlisted node gets the votes that it had when the run began."""
    listed = {entry.id: entry.votes for entry in cluster_of(text).nodes}
    every = {NodeId(node): votes for node, votes in enumerate(initial.votes, 1)} | listed
    return Voters(frozenset(listed), frozenset((node, votes) for node, votes in every.items() if votes != 1), initial.device)


@lru_cache(maxsize=512)
def _valid(newest: Voters, own: Voters) -> Voters:
    """Return the vote counts to use for a node whose corosync.conf has the votes `own`.

    If `own` and `newest` differ by at most one vote, their majorities overlap, and `own` is returned. Otherwise the result has
    the nodes of `own` with the vote counts of `newest`.
    """
    apart = sum(abs(newest.votes([node]) - own.votes([node])) for node in newest.nodes)
    return own if apart <= 1 else own._replace(unequal=newest.unequal)


def kept(world: "World", nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes have more than half of all nodes' votes."""
    every = voters(world)
    return every.majority(nodes, every.nodes)


def irreplaceable(world: "World", nodes: Collection[NodeId]) -> bool:
    """Return whether the cluster cannot continue without `nodes`, because they have a majority of the votes. The total includes
    every node that is recorded in any ledger."""
    known = {node for machine in world.machines.values() for node in machine.memory.ledger.known}
    return voters(world).majority(nodes, known)


def durable(world: "World", disks: Collection[NodeId], asked: NodeId) -> bool:
    """Return whether data stored on the nodes `disks` is durable: every possible majority includes one of these nodes.

    `disks` must have a majority of the votes in both of the following sets:
    - the nodes recorded in the newest ledger on `disks`;
    - the same nodes plus the nodelist of one corosync.conf, which can be the file of `asked` or of any node in `disks`.

    The vote counts come from that corosync.conf, unless they differ from the newest corosync.conf by more than one vote. In
    that case, the newest counts are used. A stricter rule would report false violations while the nodelist or the votes change.
    """
    if not disks:
        return False
    known = set(max((world.machines[node].memory for node in disks), key=lambda memory: memory.version).ledger.known)
    every = voters(world)
    files = (_valid(every, _listed(world.machines[node].disk.text, world.options.quorum)) for node in (asked, *disks))
    return any(file.majority(disks, known) and file.majority(disks, known | file.nodes) for file in files)


@lru_cache(maxsize=512)
def most(nodes: tuple[NodeId, ...], device: bool, every: Voters) -> bool:
    """Return whether `nodes` have a majority of all votes. `device` is True if the quorum device votes for `nodes`."""
    return 2 * (every.votes(every.nodes & set(nodes)) + every.device * device) > every.votes(every.nodes) + every.device


def in_most(world: "World", node: NodeId, every: Voters) -> bool:
    """Return whether this node is in an intact ring that has more than half of all votes.

    The total includes the votes of the nodes in `every` and of all nodes that are recorded in this node's ledger.
    """
    corosync = world.totem.nodes.get(node)
    if corosync is None or not world.totem.lives(corosync.ring):
        return False
    machine, device = world.machines[node], world.totem.arbiter.holder is corosync.ring
    known = frozenset(machine.memory.ledger.known)
    return _in_most(corosync.ring.nodes, device, every, _listed(machine.disk.text, world.options.quorum), known)


@lru_cache(maxsize=512)
def _in_most(nodes: tuple[NodeId, ...], device: bool, every: Voters, own: Voters, known: frozenset[NodeId]) -> bool:
    # While one node or vote is added or removed, the old and new corosync.conf are both valid, because their majorities
    # overlap.
    lists = (every, _valid(every, own)) if len(every.nodes ^ own.nodes) <= 1 else (every,)
    return any(most(nodes, device, each._replace(nodes=each.nodes | known)) for each in lists)


def proof(ledger: Ledger, node: NodeId) -> Proven | None:
    """Return the ledger's proof that a node runs nothing. Returns None if there is no proof, or if it is for another boot."""
    found = ledger.proofs.get(node)
    return None if found is None or (node in ledger.known and ledger.known[node].boot != found.boot) else found


def taker(vm_world: "VmWorld", members: Collection[NodeId], ledger: Ledger, row: Placed) -> NodeId | None:
    """Return a member with room for this lost VM and for all VMs that must run together with it; None if no member has room.

    If a VM should be running, it uses capacity on every node that may have an instance of that VM (see `holders`). Other lost
    VMs are not counted.
    """
    rows = [each for each in ledger.placements.values() if each.on]
    unit = _unit(row, [each for each in rows if _lost(each, members)])
    names = {vm.name for vm in unit}
    there = [(each.vm, node) for each in rows if each.vm.name not in names for node in each.holders if node in members]
    if _contradictory(unit):
        return None
    able = (node for node in sorted(members) if node not in ledger.maintenance)
    return next((node for node in able if _takes(vm_world, node, unit, there)), None)


def fits_on(vm_world: "VmWorld", ledger: Ledger, row: Placed, node: NodeId) -> bool:
    """Return whether capacity and placement rules allow this VM on this node, given the placements of all other VMs."""
    others = [each for each in ledger.placements.values() if each.on and each is not row]
    return _takes(vm_world, node, [row.vm], [(each.vm, holder) for each in others for holder in each.holders])


def _lost(row: Placed, members: Collection[NodeId]) -> bool:
    return row.node not in members and not row.frozen and not row.to


def _unit(row: Placed, lost: list[Placed]) -> list[Vm]:
    """Return the VM and all lost VMs that must run on the same node as this VM, directly or because of a third VM."""
    unit, rest = [row.vm], [each.vm for each in lost if each.vm.name != row.vm.name]
    for vm in unit:  # the list grows during the loop
        near = [each for each in rest if each.together & vm.together]
        unit += near
        rest = [each for each in rest if each not in near]
    return unit


def _contradictory(unit: list[Vm]) -> bool:
    """Return whether the placement rules conflict: these VMs must share a node, but two of them must be kept apart."""
    groups = [group for vm in unit for group in vm.apart]
    return len(set(groups)) < len(groups)


def _takes(vm_world: "VmWorld", node: NodeId, unit: list[Vm], there: list[tuple[Vm, NodeId]]) -> bool:
    mine = [vm for vm, at in there if at == node]
    together = frozenset[str]().union(*(vm.together for vm in unit))
    if any(at != node and vm.together & together for vm, at in there):
        return False
    if not all(_may_run(vm_world, node, vm) for vm in unit):
        return False
    if any(vm.apart & other.apart for vm in unit for other in mine):
        return False
    return _has_room(vm_world, node, [*mine, *unit])


def _may_run(vm_world: "VmWorld", node: NodeId, vm: Vm) -> bool:
    """Return whether the VM is allowed on this node, and the node reaches the VM's storage."""
    return (vm.nodes is None or node in vm.nodes) and vm.storages <= vm_world.nodes[node].hypervisor.storages


def _has_room(vm_world: "VmWorld", node: NodeId, every: list[Vm]) -> bool:
    """Return whether the node's VM limit, CPUs and memory are enough for all these VMs."""
    options = vm_world.options
    within_limit = options.vm_limit is None or len(every) <= options.vm_limit
    enough_cpus = sum(vm.cpus for vm in every) <= options.cpus * CPU_OVERCOMMIT
    return within_limit and enough_cpus and sum(vm.memory_kib for vm in every) <= options.memory_of(node)
