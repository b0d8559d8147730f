"""The starts that a simulated hypervisor refuses."""

from corolistener.core.model.needs import mirrors_of, volumes_of
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.unmanaged import LET_GO
from corolistener.sim.machine.vm_storage import StorageClient


def reason_to_refuse_start(host: StorageClient, vm: Vm) -> str:
    """Return why the start of the VM must be refused (hidden VM, name or UUID conflict); '' if there is no reason."""
    if vm.name in host.hidden:
        return "it would not be ours: the settings say so"
    if vm.name in host.released:
        return f"it would not be ours: {LET_GO}"
    if not volumes_of(vm) <= host.volumes:
        return f"cannot access {min(volumes_of(vm) - host.volumes)}"
    if not mirrors_of(vm) <= host.mirrors:
        return f"cannot access the mirror {min(mirrors_of(vm) - host.mirrors)}"
    if host.defined.get(vm.name, vm.uuid) != vm.uuid:
        return "another VM of this name is defined here"
    if any(each.vm.uuid == vm.uuid != "" and each.vm.name != vm.name for each in host.instances.values()):
        return "it runs here under another name"
    return ""
