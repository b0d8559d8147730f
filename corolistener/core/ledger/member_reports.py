"""Functions that draw conclusions from the members' reports about their VMs."""

from collections.abc import Container

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model import origin
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Report, Trouble
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.ids import NodeId, VmName


def instance_report(s: LedgerScope, name: VmName, node: NodeId) -> Report | None:
    """Return the member's report of its instance of this VM; None if it has no instance or is not in the view."""
    peer = s.group.peers.get(node)
    row = s.replica.ledger.placements.get(name)
    if peer is None:
        return None
    return peer.inventory.by_name.get(name) if row is None else peer.inventory.instance_of(row.vm)


def other_side_of_move(s: LedgerScope, row: Placed | None) -> Report | None:
    """For a moving VM, return the report of the move's other node; None if there is no move or no report."""
    return instance_report(s, row.vm.name, row.to if row.node == s.me else row.node) if row is not None and row.to else None


def migration_lag_of(s: LedgerScope, row: Placed) -> Trouble | None:
    """Return the source's report that the VM's migration is slow or hung, or None."""
    peer = s.group.peers.get(row.node) if row.to else None
    troubles = peer.inventory.troubles if peer is not None else ()
    return next((each for each in troubles if each.name == row.vm.name and each.lag), None)


def has_handed_over(s: LedgerScope, row: Placed) -> bool:
    """Return whether the source reports that the migration of this move has succeeded."""
    return has_seen_current_row(s, row.vm.name, row.node) and row.vm.name in s.group.peers[row.node].inventory.migrated


def move_would_fail_anywhere(s: LedgerScope, row: Placed, source: Report | None) -> bool:
    """Return whether the VM's move fails for a reason that another target would not change."""
    if moves.cancellation_text(row):
        return True
    return source is not None and source.diverged


def has_seen_current_row(s: LedgerScope, name: VmName, node: NodeId) -> bool:
    """Return True if the member had already applied the VM's current ledger row when it sent its last report.

    Comparing ledger indexes is not enough. A report from an earlier term, or from a Hello, is older than all rows of this term,
    whatever its index is.
    """
    peer = s.group.peers.get(node)
    here = s.replica.version
    if peer is None or not s.replica.open:
        return False
    at = peer.inventory.at
    return is_same_term(at, here) and at.index >= s.replica.changed.get(name, 0)


def is_inventory_complete(s: LedgerScope, node: NodeId) -> bool:
    """Return True if the member's inventory lists all its instances. A member with no hypervisor and no VMs in the ledger has
    no instances, so its inventory counts as complete."""
    peer = s.group.peers[node]
    return peer.inventory.complete or not (peer.hypervisor or s.replica.ledger.at.get(node))


def has_incoming_vm(s: LedgerScope, node: NodeId) -> bool:
    """Return True if a VM may be moving to this node."""
    ledger = s.replica.ledger
    return any(ledger.placements[name].to == node for name in ledger.moving)


def has_released_vm(s: LedgerScope, row: Placed, node: NodeId) -> bool:
    """Return True if the member reports no instance of the VM, and will not start the VM until this ledger row changes."""
    peer = s.group.peers.get(node)
    name = row.vm.name
    if peer is None or node not in s.group.present or peer.disallowed or not peer.inventory.complete:
        return False
    if (
        not has_seen_current_row(s, name, node)
        or instance_report(s, name, node) is not None
        or name in peer.inventory.belongings.unsaved
    ):
        return False
    given_up = any(each.name == name and each.given_up == row.generation for each in peer.inventory.troubles)
    return bool(row.to or row.frozen) or not row.on or (given_up and node == row.node)


def has_released_or_is_off(s: LedgerScope, row: Placed, node: NodeId, lost: Container[NodeId]) -> bool:
    """Return True if the node reports no instance of the VM, or is proven to run nothing (the node is in `lost`)."""
    return node in lost or has_released_vm(s, row, node)


def is_name_reusable(s: LedgerScope, row: Placed) -> bool:
    """Return True if the VM's name can be reused: the VM was shut down and undefined, and no member has its instance."""
    if row.on or row.to or row.frozen or not has_released_vm(s, row, row.node):
        return False
    if origin.is_elsewhere(row.vm, row.node) and row.vm.name not in s.group.peers[row.node].inventory.undefined:
        return False  # its node has never had the definition
    peers = [s.group.peers[node].inventory for node in s.group.present]
    free = row.node not in nodes_with_dormant_vm(s, row) and all(said.instance_of(row.vm) is None for said in peers)
    return free and all(is_inventory_complete(s, node) for node in s.group.present)


def nodes_with_dormant_vm(s: LedgerScope, row: Placed) -> list[NodeId]:
    """Return the members on which the VM is defined and has no instance."""
    return [node for node in s.group.present if row.vm.name in s.group.peers[node].inventory.dormant]
