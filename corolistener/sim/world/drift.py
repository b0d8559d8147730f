"""Stands in for the comparison of libvirt's files with their baseline (host/hypervisor/baseline)."""

from corolistener.core.model import needs, origin
from corolistener.core.model.hold.drift import Drift, vm_name_tag
from corolistener.core.model.migration.belongings import copy_of
from corolistener.core.model.rows import Ledger, Placed
from corolistener.sim.machine.hypervisor import Hypervisor


def compare_with_ledger(hypervisor: Hypervisor, ledger: Ledger, before: Drift) -> Drift:
    """Return how the VMs of this machine differ from the ledger."""
    changed = _tags_of_new_vms(hypervisor, ledger)
    astray = set[int]()
    stopped = set[int]()
    for row in ledger.placements_on(hypervisor.node):
        tag = vm_name_tag(row.vm.name)
        instance = hypervisor.instances.get(row.vm.name)
        if instance is None or not instance.running:
            changed |= before.changed & {tag}
            if not needs.ties_of(row.vm, needs.LAST_DISKS):
                astray |= before.astray & {tag}
            if row.on and row.node == hypervisor.node:
                stopped.add(tag)
            if (row.to and row.live) or origin.is_elsewhere(row.vm, hypervisor.node):
                continue
        if _is_redefined(hypervisor, row) or _is_leaving_or_has_left(hypervisor, row) or _has_newer_state(hypervisor, row):
            changed.add(tag)
        if instance is None:
            stopped |= changed & {tag}
    return Drift(frozenset(changed), frozenset(astray), frozenset(stopped))


def _is_redefined(hypervisor: Hypervisor, row: Placed) -> bool:
    instance = hypervisor.instances.get(row.vm.name)
    return instance is not None and (not row.on or instance.vm.definition != row.vm.definition)


def _is_leaving_or_has_left(hypervisor: Hypervisor, row: Placed) -> bool:
    if (instance := hypervisor.instances.get(row.vm.name)) is not None:
        return instance.emigrates
    last = hypervisor.migrated.get(row.vm.name)
    return row.on and last is not None and last.generation == row.generation


def _tags_of_new_vms(hypervisor: Hypervisor, ledger: Ledger) -> set[int]:
    running = (name for name, instance in hypervisor.instances.items() if instance.running and not instance.let_go)
    return {vm_name_tag(name) for name in running if name not in ledger.placements}


def _has_newer_state(hypervisor: Hypervisor, row: Placed) -> bool:
    copy = copy_of(row.vm)
    kept = hypervisor.belongings.files.get(row.vm.uuid)
    return copy is not None and kept is not None and kept.checksum(row.vm.uuid) != copy.sha256
