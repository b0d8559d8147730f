"""Checks that the cluster applies recorded changes when it starts or resumes a VM (safety rule 15)."""

from itertools import takewhile

from corolistener.core.protocol.actions import ResumeVm, StartVm
from corolistener.ids import NodeId
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.machine.instances import REVISED, original_name_of
from corolistener.sim.world.vms import VmWorld


def check_definition_is_current(vm_world: VmWorld, node: NodeId, action: StartVm | ResumeVm) -> str | None:
    """Return a violation if a VM is started from an outdated definition, although there was time to record the new one."""
    if not isinstance(action, StartVm):
        return None
    vm = action.vm
    changed = vm_world.users.redefined.get((vm.name, vm.uuid), 0)
    if int(vm.definition.partition(REVISED)[2] or 0) < changed:
        return f"StartVm({vm.name}) on node {node} from a definition that was replaced at {changed} ms"
    return None


def check_memory_is_current(vm_world: VmWorld, node: NodeId, action: StartVm | ResumeVm) -> str | None:
    """Return a violation if an instance is resumed although the cluster has run the VM on another node since it was paused."""
    instance = vm_world.nodes[node].hypervisor.instances.get(action.name) if isinstance(action, ResumeVm) else None
    if instance is None or instance.running or not instance.generation:
        return None
    later = takewhile(
        lambda each: (each.to or 0) > instance.since + LIMIT_MS[Allowance.SOURCE_RAN_AGAIN], reversed(vm_world.executions.past)
    )
    ran = next(
        (each for each in later if each.vm == original_name_of(instance.vm) and each.node != node and not each.by_hand), None
    )
    if ran is None:
        return None
    return f"{ran.vm} is resumed on node {node} with its memory of {instance.since} ms, but ran on node {ran.node} since"
