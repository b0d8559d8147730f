"""Checks that VMs are identified by UUID. The checks detect actions on the wrong instance, and recognize unmanaged VMs.

The checks use the real state of the hypervisors, and the newest ledger that any node has in memory or on disk.
"""

from collections.abc import Collection

from corolistener.core.model.rows import Ledger, Placed, Rows, Version
from corolistener.core.protocol.actions import Answer, MigrateVm, ResumeVm, ShutDownVm, StopVm, SuspendVm, TicketedAction
from corolistener.ids import NodeId, VmName
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.health import Health
from corolistener.sim.machine.guests import OUTSIDE
from corolistener.sim.machine.instances import Instance, original_name_of
from corolistener.sim.world.vms import VmWorld

STARTING_MS = 1000


def original_name_in_ledger(ledger: Ledger, name: VmName) -> VmName:
    """Return the identifier of the VM that has this name in the ledger. The identifier survives renames (see
    `original_name_of`)."""
    row = ledger.placements.get(name)
    return original_name_of(row.vm) if row is not None else name


def instance_of(vm_world: VmWorld, node: NodeId, image: VmName) -> Instance | None:
    """Return a node's instance of a VM. The host outside the cluster has no hypervisor."""
    if node == OUTSIDE:
        return None
    instances = vm_world.nodes[node].hypervisor.instances.values()
    return next((instance for instance in instances if original_name_of(instance.vm) == image), None)


def is_rightly_unmanaged(vm_world: VmWorld, node: NodeId, image: VmName) -> bool:
    """Return whether this instance is legitimately missing from the ledger.

    That is the case if the user or the settings exclude the VM from management, or if another VM has the same name.
    An isolated node may know of such a name conflict after the other nodes have resolved it.
    """
    instance = instance_of(vm_world, node, image)
    ledger = vm_world.newest()
    if instance is None or ledger.row_of(instance.vm) is not None:
        return False
    hidden = instance.vm.name in vm_world.nodes[node].hypervisor.hidden
    daemon = vm_world.world.daemons.get(node)
    own = daemon.pump.core.state.replica.ledger if daemon is not None else vm_world.world.machines[node].memory.ledger
    return instance.let_go or hidden or any(instance.vm.name in each.placements for each in (ledger, own))


def has_missed_adoption(vm_world: VmWorld, node: NodeId, image: VmName) -> bool:
    """Return whether the node must take an adopted VM for unmanaged, and no node can take a timeout as a proof about it.

    The VM is excluded from adoption now, and the node has neither a label nor a row. Every other copy of the row, in memory or
    on a disk, must carry the adoption's mark, and its holder must not have heard that the node stored it (safety rule 1).
    """
    world = vm_world.world
    instance = instance_of(vm_world, node, image)
    hidden = vm_world.nodes[node].hypervisor.hidden
    if instance is None or instance.generation or not (instance.let_go or instance.vm.name in hidden):
        return False
    copies = [(n, m.memory.ledger, m.memory.heard) for n, m in world.machines.items()]
    replicas = ((n, daemon.pump.core.state.replica) for n, daemon in world.daemons.items())
    copies += [(n, replica.ledger, replica.heard) for n, replica in replicas]
    rows = ((n, ledger.row_of(instance.vm), heard.get(node, Version())) for n, ledger, heard in copies)
    return all(row is None or (n != node and _awaits_store(row, node, heard)) for n, row, heard in rows)


def _awaits_store(row: Placed, node: NodeId, heard: Version) -> bool:
    """Return whether the row is the VM's first, on this node, and newer than what the node has reported as stored."""
    mark = row.later.adopted
    if mark is None or row.generation != 1 or row.node != node:
        return False
    return (heard.seq, heard.term) != (mark.seq, mark.term) or heard.index <= mark.index


def check_namesake_untouched(vm_world: VmWorld, node: NodeId, action: TicketedAction) -> str | None:
    """Return a violation if the action affects a VM that has the same name as a VM in the ledger, but another UUID.

    A node is exempt if it has no lease and its stale ledger on disk does not list the name. Such a node cannot tell whether the
    VM is managed. So the node suspends the instance, and resumes it once the VM turns out to be unmanaged.
    """
    if not isinstance(action, SuspendVm | StopVm | ShutDownVm | MigrateVm | ResumeVm):
        return None
    instance = vm_world.nodes[node].hypervisor.instances.get(action.name)
    ledger = vm_world.newest()
    if instance is None or not instance.vm.matches_uuid(action.uuid) or ledger.row_of(instance.vm) is not None:
        return None
    row = ledger.placements.get(action.name)
    if row is None or isinstance(action, ResumeVm):
        return None
    stored = vm_world.world.machines[node].memory.ledger.placements
    if isinstance(action, SuspendVm) and Allowance.NAMESAKE_SUSPENDED.covers(action.name not in stored):
        return None
    return (
        f"{type(action).__name__}({action.name}) on node {node} touches {instance.vm.uuid}, and the ledger's is {row.vm.uuid}"
    )


def check_manual_start_survives(vm_world: VmWorld, health: Health, node: NodeId, action: TicketedAction) -> str | None:
    """Return a violation if a working node destroys a second instance that a user has just started, instead of
    suspending it."""
    world = vm_world.world
    if not isinstance(action, StopVm) or not health.is_in_working_majority(node) or health.steady_ms() < STARTING_MS:
        return None
    instance = vm_world.nodes[node].hypervisor.instances.get(action.name)
    row = vm_world.newest().placements.get(action.name)
    if instance is None or instance.generation or row is None or row.to or row.node == node:
        return None
    where, at = vm_world.users.began.get(action.name, (NodeId(0), 0))
    if (
        where == node
        and world.heap.now < at + STARTING_MS
        and row.node in vm_world.executions.now.get(original_name_of(row.vm), ())
    ):
        return f"node {node} destroys {action.name}, which its user has started there {world.heap.now - at} ms ago"
    return None


def check_adoption(vm_world: VmWorld, row: Placed, members: Collection[NodeId]) -> str | None:
    """Return a violation if a VM is adopted too early.

    Its node must not have stored another VM under that name, because the node would take the new VM for foreign. If several
    members have suspended an instance, only the VM's user can choose.
    """
    stored = vm_world.world.machines[row.node].memory.ledger.placements.get(row.vm.name)
    if stored is not None and not stored.vm.matches_uuid(row.vm.uuid):
        return f"{row.vm.name} is adopted on node {row.node}, whose disk still has another VM of that name"
    instances = {node: instance_of(vm_world, node, original_name_of(row.vm)) for node in members}
    halted = [node for node, each in instances.items() if each is not None and each.noted and not each.running]
    if len(halted) > 1 and row.node in halted:
        return f"{row.vm.name} is adopted on node {row.node}, although it is suspended on nodes {halted}"
    return None


def _is_forget_pending(vm_world: VmWorld, name: VmName) -> bool:
    """Return whether a request to forget this VM is still waiting for its final answer."""
    answered = {what.request for _, _, what in vm_world.world.told if isinstance(what, Answer) and what.done}
    return any(vm == name and request not in answered for request, vm in vm_world.users.to_forget.items())


def check_forgotten_rows(vm_world: VmWorld, ledger: Ledger, rows: Rows) -> str | None:
    """Return a violation if a VM's ledger row is removed without a valid reason.

    The valid reasons are that the VM was made unmanaged, was shut down by its user, was renamed, or was removed with
    `vm forget`.
    """
    renamed = {row.vm.uuid for row in rows.placed}
    for name in rows.forgotten:
        row = ledger.placements.get(name)
        users = vm_world.users
        if row is None or row.vm.uuid in renamed | users.ended or name in users.let_go:
            continue
        if not row.on or users.may_seem_shut_down(name, vm_world.world.heap.now) or _is_forget_pending(vm_world, name):
            continue
        return f"{name} is forgotten, and runs on {sorted(vm_world.executions.now.get(original_name_of(row.vm), {}))}"
    return None
