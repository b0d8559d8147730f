"""Checks that a VM starts only with a volume that no other member has active, and migrates only to an active volume."""

from corolistener.core.model.needs import volumes_of
from corolistener.core.protocol.actions import FreeDisks, MigrateVm, StartVm, TicketedAction
from corolistener.ids import NodeId
from corolistener.sim.world.vms import VmWorld


def check_volume_activation(vm_world: VmWorld, node: NodeId, action: TicketedAction) -> str | None:
    """Return a violation, or None. The cluster cannot know of a volume that a user or a boot has just activated."""
    if not vm_world.options.lvm or not isinstance(action, StartVm | MigrateVm):
        return None
    world = vm_world.world
    name = action.vm.name if isinstance(action, StartVm) else action.name
    vm = vm_world.users.vms.get(name)
    members = world.daemons[node].pump.core.state.group.present
    if vm is None or name in vm_world.users.doubled:
        return None
    active = {each for each, at in vm_world.nodes.items() if volumes_of(vm) & at.hypervisor.volumes}
    if isinstance(action, MigrateVm):
        return None if action.to in active else f"{name} migrates to node {action.to}, where its volume is not active"
    others = [each for each in members if each != node and each in active and _has_reported_volumes(vm_world, node, each)]
    return f"{name} starts on node {node} while its volume is active on node {others[0]}" if others else None


def _has_reported_volumes(vm_world: VmWorld, node: NodeId, other: NodeId) -> bool:
    daemon = vm_world.world.daemons.get(other)
    return (
        daemon is not None and vm_world.world.totem.can_reach(node, other) and daemon.pump.core.state.volumes.told is not None
    )


def check_freed_nodes_are_proven(vm_world: VmWorld, node: NodeId, action: FreeDisks) -> str | None:
    """Return a violation if the storage is asked to end the locks of a node that is not both absent and proven."""
    s = vm_world.world.daemons[node].pump.core.state
    wrong = [each.id for each, _ in action.held if s.replica.ledger.proof_about(each.id) is None or each.id in s.group.peers]
    return f"node {node} ends the locks of node {wrong[0]}, which is a member or not proven" if wrong else None
