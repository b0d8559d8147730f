"""The commands of users that go to a hypervisor, and not through the cluster."""

from functools import partial

from corolistener.core.protocol.actions import Answer, EditVm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.ids import NodeId, Ticket, VmName
from corolistener.sim.world.users import Rest
from corolistener.sim.world.vms import VmWorld, call_once_cluster_knows

SAVE_MS = 2000


def press_power_button(vm_world: VmWorld, name: VmName, node: NodeId) -> None:
    """Simulate `virsh shutdown`, which returns before the guest has reacted."""
    hypervisor = vm_world.nodes[node].hypervisor
    instance = hypervisor.instances.get(name)
    if instance is not None and instance.running and hypervisor.press_power_button(instance):
        vm_world.users.wanted[name] = False
        vm_world.users.shut_down.add(name)
        vm_world.users.began.pop(name, None)


def resume_vm(vm_world: VmWorld, name: VmName, node: NodeId) -> None:
    """Simulate `virsh resume`."""
    instance = vm_world.nodes[node].hypervisor.instances.get(name)
    if instance is not None and not instance.running:
        vm_world.start_vm_by_hand(name, node)


def save_vm(vm_world: VmWorld, name: VmName, node: NodeId) -> None:
    """Simulate `virsh managedsave`. The VM must not boot afterwards."""
    vm_world.users.wanted[name] = False
    vm_world.users.shut_down.add(name)
    vm_world.users.began.pop(name, None)
    vm_world.users.paused.pop(name, None)
    vm_world.nodes[node].hypervisor.save_by_hand(name, SAVE_MS)


def start_paused(vm_world: VmWorld, name: VmName, node: NodeId) -> None:
    """Simulate `virsh start --paused`. The VM must stay paused."""
    instance = vm_world.nodes[node].hypervisor.start_paused_by_hand(vm_world.users.vms[name])
    vm_world.users.wanted[name] = True
    vm_world.users.paused[name] = Rest(node, instance, vm_world.world.daemons.get(node), sure=True)


def set_policy(vm_world: VmWorld, at: NodeId, request: PolicyRequest) -> int:
    """Simulate `vm set`, and return the request's number. The daemon edits a released VM of its own node without the core."""
    world = vm_world.world
    name = request.name
    hypervisor = vm_world.nodes[at].hypervisor
    if request.policy.managed is False:
        vm_world.users.let_go.add(name)
    elif request.policy.managed:
        call_once_cluster_knows(
            vm_world, name, lambda instance: not instance.let_go, partial(vm_world.users.let_go.discard, name)
        )
    if name not in hypervisor.released or at not in world.daemons:
        return vm_world.request(at, request)
    world.requests += 1
    number = world.requests

    def record_answer(outcome: Outcome) -> None:
        if outcome.result is Result.DONE:
            world.tell(at, Answer(number, True, "ok", (("node", str(at)),)))
        else:
            world.tell(at, Answer(number, True, "failed", (("why", outcome.why),)))

    hypervisor.submit_action(EditVm(Ticket(0), name, request.policy), record_answer)
    return number
