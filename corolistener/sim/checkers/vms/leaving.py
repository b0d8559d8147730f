"""Checks that a node that leaves the cluster releases its locks on VM disk images, and keeps its vote for as
long as other nodes need it to shut their guests down (safety rules 8 and 20)."""

from corolistener.core.model import arming
from corolistener.core.model.rows import Placed
from corolistener.ids import NodeId
from corolistener.sim.world import accounts
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import World

STAYS_MS = 60_000
TOLD_MS = 1000
"""The least time for which a leaving node waits for the guests of other nodes, and the time in which it learns of them."""


def check_farewell_keeps_quorum(world: World, node: NodeId) -> str | None:
    """Return a violation if this node's farewell takes the quorum from a leaving node whose guests are still shutting down."""
    vm_world = world.vm_world
    corosync = world.totem.nodes.get(node)
    daemon = world.daemons[node]
    if vm_world is None or corosync is None or len(daemon.asked) != 1 or world.heap.now > daemon.asked[0] + STAYS_MS:
        return None
    s = daemon.pump.core.state
    others = corosync.group - {node}
    if not world.totem.is_quorate(node) or not s.lease.is_valid(daemon.now()) or s.replica.ledger.panic is not None:
        return None
    if accounts.uses_two_node(world) or world.options.quorum.device or accounts.have_majority(world, others):
        return None
    for other in sorted(others & s.replica.ledger.maintenance.keys() & world.daemons.keys()):
        leaves = any(at + TOLD_MS < world.heap.now for at in world.daemons[other].asked)
        if leaves and _has_guests_shutting_down(vm_world, other):
            return f"node {node} says farewell, although node {other} needs its vote to shut its guests down"
    return None


def _has_guests_shutting_down(vm_world: VmWorld, node: NodeId) -> bool:
    return any(each.running and each.ending for each in vm_world.nodes[node].hypervisor.instances.values())


def check_farewell_leaves_no_lock(world: World, node: NodeId) -> str | None:
    """Return a violation if this node leaves gracefully but still locks the disk image of a VM that other nodes may start."""
    vm_world = world.vm_world
    corosync = world.totem.nodes.get(node)
    if vm_world is None or corosync is None or len(corosync.group) < 2:
        return None
    if node in world.daemons and world.daemons[node].pump.core.state.group.ring != corosync.ring.id:
        return None  # the daemon has not seen the new ring yet, so the members ignore its messages until it sends a Hello
    ledger = vm_world.newest()
    mine = world.daemons[node].pump.core.state.replica.ledger.placements if node in world.daemons else {}
    if ledger.panic is not None or arming.notice_of(ledger.known.get(node)):
        return None  # nothing starts: the farewell of a disarmed node is no proof
    for row in ledger.placements_on(node):
        name = row.vm.name
        known = name in mine and node in mine[name].holders and mine[name].on and not mine[name].frozen
        if known and _blocks_start(vm_world, node, row):
            return f"node {node} says farewell and keeps the image of {name} open, which the others may start now"
    return None


def _blocks_start(vm_world: VmWorld, node: NodeId, row: Placed) -> bool:
    """Return whether the node must destroy its instance of this VM before another node can start the VM."""
    instance = vm_world.nodes[node].hypervisor.instances.get(row.vm.name)
    exempt = instance is None or instance.arriving or row.frozen or not row.on or row.vm.name in vm_world.users.doubled
    return not exempt and row.node == node and not row.to
