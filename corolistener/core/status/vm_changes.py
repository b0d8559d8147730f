"""Finds the VMs whose rows or reports have changed, so that a client need not list thousands of VMs after each change."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from corolistener.core.model.reports import Inventory
from corolistener.core.model.rows import Placed, Version
from corolistener.core.model.vm import Capacity
from corolistener.core.placement.breaches import has_placement_rule
from corolistener.core.status import mirrors
from corolistener.core.status.mirrors import CopyCondition
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId, VmName

MOST = 100
"""If more VMs have changed, a client must list all."""


class MemberCondition(NamedTuple):
    """The facts about a member that can concern any VM."""

    node: NodeId
    capacity: Capacity | None
    inventory_complete: bool
    blocked: tuple[tuple[VmName, str], ...]
    unprotected: int
    unprotected_named: tuple[tuple[VmName, str], ...]


class Sources(NamedTuple):
    """The data from which `vms` describes the VMs. `members` and `mirrors` can concern any VM."""

    version: Version
    open: bool
    committed: int
    rows: Mapping[VmName, Placed]
    inventories: Mapping[NodeId, Inventory]
    members: list[MemberCondition]
    mirrors: list[CopyCondition]


def snapshot_sources(s: StatusScope, before: Sources | None) -> Sources:
    """Return the current sources. Comparing them with `before` is cheap."""
    replica = s.replica
    peers = {node: s.group.peers[node] for node in s.group.present}
    rows = before.rows if before is not None and before.version == replica.version else dict(replica.ledger.placements)
    members = [
        MemberCondition(
            node=node,
            capacity=peer.capacity,
            inventory_complete=peer.inventory.complete,
            blocked=peer.inventory.blocked,
            unprotected=peer.inventory.unprotected,
            unprotected_named=peer.inventory.unprotected_named,
        )
        for node, peer in peers.items()
    ]
    inventories = {node: at.inventory for node, at in peers.items()}
    return Sources(
        version=replica.version,
        open=replica.open,
        committed=replica.committed,
        rows=rows,
        inventories=inventories,
        members=members,
        mirrors=mirrors.change_detection_key(s),
    )


def changed_vm_names(old: Sources, new: Sources) -> set[VmName] | None:
    """Return the VMs whose rows or reports differ. Return None if the difference may concern other VMs too."""
    if old.members != new.members or old.mirrors != new.mirrors:
        return None
    rows = [*_rows_only_in(old.rows, new.rows), *_rows_only_in(new.rows, old.rows)]
    if any(has_placement_rule(row.vm) for row in rows):
        return None
    names = {row.vm.name for row in rows}
    for node, said in new.inventories.items():
        for name, uuid in _vms_with_changed_reports(old.inventories[node], said):
            if uuid and (name not in new.rows or not new.rows[name].vm.matches_uuid(uuid)):  # perhaps a VM with a new name
                names.update(row.vm.name for row in new.rows.values() if row.vm.uuid == uuid)
            names.add(name)
            if len(names) > MOST:
                return None
    return names if len(names) <= MOST else None


def _rows_only_in(rows: Mapping[VmName, Placed], others: Mapping[VmName, Placed]) -> list[Placed]:
    return [] if rows is others else [row for name, row in rows.items() if others.get(name) is not row]


def _vms_with_changed_reports(old: Inventory, new: Inventory) -> Iterator[tuple[VmName, str]]:
    """Yield the names of the VMs about which two inventories differ, each with the UUID if that is reported."""
    for a, b in ((old, new), (new, old)) if old is not new else ():
        yield from ((name, each.vm.uuid) for name, each in a.by_name.items() if b.by_name.get(name) != each)
        yield from ((each.name, "") for each in set(a.troubles) - set(b.troubles))
