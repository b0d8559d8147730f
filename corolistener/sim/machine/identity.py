"""Clears name and UUID conflicts between VMs in a simulated hypervisor."""

from corolistener.core.model.rows import Ledger
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.machine.instances import uuid_of


def clear_identity_faults(hypervisor: Hypervisor, ledger: Ledger) -> set[str]:
    """Clear all identity faults: unhide VMs, and remove twins (other VMs with the same name). Returns the twins' UUIDs.

    A twin is not removed if the `ledger` lists the twin instead of the original VM.
    """
    ended = set()
    hypervisor.hidden.clear()
    hypervisor.released.clear()
    for instance in list(hypervisor.instances.values()):
        instance.let_go = False
        if instance.vm.uuid != uuid_of(instance.vm.name.removesuffix("-renamed")) and ledger.row_of(instance.vm) is None:
            ended.add(instance.vm.uuid)
            hypervisor.end_by_hand(instance.vm.name)
            hypervisor.set_definition(instance.vm.name, "")
    if hypervisor.listener is not None:
        hypervisor.connect(hypervisor.listener)
    return ended
