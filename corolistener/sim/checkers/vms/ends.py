"""Checks that the daemon determines correctly why a VM has stopped, whatever the order of the events (safety rule 14)."""

from corolistener.core.protocol.actions import ResumeVm, StartVm
from corolistener.ids import NodeId
from corolistener.sim.machine.executions import NEWS_MS
from corolistener.sim.machine.vm_jobs import CAUSE_MS, vm_name_of
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import World


def check_no_start_after_user_stop(world: World, vm_world: VmWorld, node: NodeId, action: StartVm | ResumeVm) -> str | None:
    """Return a violation if the daemon restarts a VM that its user has shut down and has not asked to start again.

    The rule applies only if the same daemon process was connected to the hypervisor at the shutdown. If the connection was lost
    before the shutdown event arrived, the daemon missed the event, so the start is allowed.
    """
    name = vm_name_of(action)
    down = vm_world.users.downs.get(name)
    if not isinstance(action, StartVm) or down is None or down.node != node or vm_world.users.wanted.get(name):
        return None
    if not action.vm.matches_uuid(vm_world.users.vms[name].uuid):
        return None  # the recorded shutdown concerns an earlier VM with the same name
    if down.daemon is not world.daemons.get(node) or action.generation != down.generation:
        return None
    heard_by = down.at + CAUSE_MS[2] + NEWS_MS[2]
    hypervisor = vm_world.nodes[node].hypervisor
    if down.at < hypervisor.life_at <= heard_by + hypervisor.lag_ms:
        return None
    return f"StartVm({name}) on node {node}, although the user shut the VM down there {world.heap.now - down.at} ms ago"
