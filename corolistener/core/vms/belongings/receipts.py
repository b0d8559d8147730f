"""The target of a live migration stores that the VM's newest files are here (safety rule 45).

The ledger learns that later, or never if this node is cut off. After a boot, the older copy would replace the files.

A receipt has the generation in which this node has restored the files, or has resumed the VM. It counts for a start in that
generation or the next. It also names the ledger version of the VM's first copy, so it is void once the VM was forgotten and
adopted anew.
"""

from corolistener.core.ledger import copies
from corolistener.core.model.migration.belongings import are_elsewhere
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import StoreReceipt
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope


def store_for_arrived_vms(s: VmsScope) -> None:
    """Store a receipt for each VM that has arrived. That needs no lease."""
    ledger = s.replica.ledger
    rows = (ledger.placements[name] for name in sorted(ledger.at.get(s.me, set()) & ledger.copied))
    arrived = [row for row in rows if _has_arrived(s, row)]
    for row in arrived:
        if row.vm.uuid not in s.belongings.arrived:
            s.out.emit(StoreReceipt(s.out.new_ticket(), row.vm, row.generation, copies.copy_series_of(row)))
    s.belongings.arrived = {row.vm.uuid for row in arrived}


def _has_arrived(s: VmsScope, row: Placed) -> bool:
    """Return whether the migrated instance runs here. QEMU writes the firmware variables only when it resumes."""
    instance = s.instances.vms.get(row.vm.name)
    if instance is None or instance.state is not VmState.RUNNING or not instance.vm.matches_uuid(row.vm.uuid):
        return False
    if row.to:
        return row.to == s.me and instance.generation == row.generation
    return is_overtaken_by_restart(instance, row)


def is_overtaken_by_restart(instance: Instance, row: Placed) -> bool:
    """Return whether the master has ended the move that brought this instance with a restart on this node."""
    previous = 0 < instance.generation == row.generation - 1
    return previous and not instance.rogue and are_elsewhere(row.vm, row.node)
