"""Name and UUID conflicts between VMs in a simulated hypervisor."""

from typing import TYPE_CHECKING

from corolistener.core.model.rows import Ledger
from corolistener.core.model.vm import Vm
from corolistener.sim.machine.instances import uuid_of

if TYPE_CHECKING:
    from corolistener.sim.machine.hypervisor import Hypervisor


def barred(hypervisor: "Hypervisor", vm: Vm) -> str:
    """Return why this hypervisor must refuse to start the VM (hidden VM, name or UUID conflict); '' if there is no reason."""
    if vm.name in hypervisor.hidden:
        return "it would not be ours: the settings say so"
    if hypervisor.defined.get(vm.name, vm.uuid) != vm.uuid:
        return "another VM of this name is defined here"
    if any(each.vm.uuid == vm.uuid != "" and each.vm.name != vm.name for each in hypervisor.instances.values()):
        return "it runs here under another name"
    return ""


def put_right(hypervisor: "Hypervisor", ledger: Ledger) -> set[str]:
    """Clear all identity faults: unhide VMs, and remove twins (other VMs with the same name). Returns the twins' UUIDs.

    A twin is not removed if the `ledger` lists the twin instead of the original VM.
    """
    ended = set()
    hypervisor.hidden.clear()
    for instance in list(hypervisor.instances.values()):
        instance.let_go = False
        if instance.vm.uuid != uuid_of(instance.vm.name.removesuffix("-renamed")) and ledger.row_of(instance.vm) is None:
            ended.add(instance.vm.uuid)
            hypervisor.end_by_hand(instance.vm.name)
            hypervisor.define(instance.vm.name, "")
    if hypervisor.listener is not None:
        hypervisor.connect(hypervisor.listener)
    return ended
