"""A user's migrations to a host outside the cluster, and back. The check for double runs counts that host too."""

from functools import partial

from corolistener.core.model.migration.outside import RETURN
from corolistener.core.protocol.requests import MoveRequest
from corolistener.ids import NodeId, VmName
from corolistener.sim.machine.guests import OUTSIDE
from corolistener.sim.machine.instances import image_of
from corolistener.sim.world.vms import VmWorld

HOOK_MS = 2000
FOREIGN_LABEL = 9
STEPS = "begins fails hands-over ends returns"


def migrate(vm_world: VmWorld, name: VmName, node: NodeId, step: str) -> None:
    """Take one of the STEPS. After `hands-over`, the target runs the VM, and the source misses its answer."""
    hypervisor = vm_world.nodes[node].hypervisor
    if step == "returns":
        vm_world.request(node, MoveRequest(name, node, job=RETURN))
        vm_world.world.heap.after(HOOK_MS, partial(_arrive, vm_world, name, node))
        return
    hypervisor.instances[name].emigrates = step == "begins"
    if step in ("hands-over", "ends"):
        vm_world.users.wanted[name] = False
        vm_world.users.shut_down.add(name)
        vm_world.users.began.pop(name, None)
        hypervisor.hand_out(name, confirmed=step == "ends")
    hypervisor.changed(name)
    vm_world.world.changed()


def _arrive(vm_world: VmWorld, name: VmName, node: NodeId) -> None:
    world = vm_world.world
    if not world.daemons[node].pump.core.reason_not_to_start(name, world.clock(node), followed=True):
        vm_world.executions.end(image_of(vm_world.users.vms[name]), OUTSIDE, world.heap.now)
        vm_world.start(name, node)
        vm_world.nodes[node].hypervisor.instances[name].generation = FOREIGN_LABEL
