"""The logical volumes of a simulated cluster (`vms lvm`). Each VM has one, and a machine activates all of them at its boot."""

from collections.abc import Callable, Collection

from corolistener.core.model import needs
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import ACTIVE, FreeDisks, SetVolumes
from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.world.dead_locks import DeadLocks
from corolistener.sim.world.nodes import Nodes

VOLUMES_MS = 120


class Volumes:
    """Changes `Hypervisor.volumes`, which holds the active volumes of a machine."""

    def __init__(self, world: Nodes, hypervisor: Callable[[NodeId], Hypervisor], lock_ms: int = 0) -> None:
        self.world = world
        self.hypervisor = hypervisor
        self.locks = DeadLocks(world, lock_ms)
        self.all: set[str] = set()

    def create_volume_for(self, vm: Vm) -> Vm:
        """Return a new VM with its volume. A machine that is off will find the volume when it boots."""
        vm = needs.with_volumes(vm, [f"/dev/vg/{vm.name}"])
        self.all |= needs.volumes_of(vm)
        for node in (node for node, machine in self.world.machines.items() if not machine.powered):
            self.on_power_off(node)
        return vm

    def on_power_off(self, node: NodeId) -> None:
        self.hypervisor(node).volumes = set(self.all)

    def start_hook(self, node: NodeId, action: SetVolumes | FreeDisks, finish: Finish) -> Cancel:
        """Run the storage hook. With the fault `volumes`, it hangs."""
        if isinstance(action, FreeDisks):
            return self.locks.run_release_hook(node, action, finish)
        machine = self.world.machines[node]
        boot = self.world.machines[node].boot

        def finish_hook() -> None:
            if machine.powered and machine.boot == boot:
                finish(_apply_set_volumes(self.hypervisor(node), action, machine.hung))

        if "volumes" not in machine.hung:
            self.world.heap.after(VOLUMES_MS, finish_hook)
        return lambda: None


def _apply_set_volumes(hypervisor: Hypervisor, action: SetVolumes, faults: Collection[str]) -> Outcome:
    """Deactivate and activate the volumes, and return the active ones with the errors. Faults: `activate-fails`, `volumes-open`
    (another program uses all volumes), `status-fails`."""
    opened = {each for instance in hypervisor.instances.values() for each in needs.volumes_of(instance.vm)}
    errors = {each: "in use" for each in action.deactivate if each in opened or "volumes-open" in faults}
    errors |= {each: "device not found" for each in action.activate if "activate-fails" in faults}
    hypervisor.volumes -= set(action.deactivate) - errors.keys()
    hypervisor.volumes |= set(action.activate) - errors.keys()
    if "status-fails" in faults:
        return Outcome(Result.FAILED, "status: exit 1")
    return Outcome(Result.DONE, facts=(*((ACTIVE, each) for each in sorted(hypervisor.volumes)), *errors.items()))
