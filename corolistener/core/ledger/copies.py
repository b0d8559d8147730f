"""The master records a copy of a VM's belongings once enough members have stored it (safety rule 45)."""

import json
from collections.abc import Collection
from dataclasses import replace

from corolistener.core.ledger import replication
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.later import with_fields
from corolistener.core.model.migration.belongings import CopyOffer, are_elsewhere, copy_of, with_copy
from corolistener.core.model.rows import Placed, Rows
from corolistener.ids import NodeId


def is_safe_on(s: LedgerScope, nodes: Collection[NodeId]) -> bool:
    """Return whether a copy on these members is safe. A member without a hypervisor stores no copies."""
    hosts = (node for node in s.group.present if s.group.peers[node].hypervisor)
    return replication.can_commit(s, nodes) or all(node in nodes for node in hosts)


def is_restore_pending(s: LedgerScope, row: Placed) -> bool:
    """Return whether the VM's node, which must be a member, is still putting its belongings in place."""
    failed = dict(s.group.peers[row.node].inventory.belongings.failed)
    return are_elsewhere(row.vm, row.node) and row.vm.name not in failed


def record_safe_offers(s: LedgerScope) -> Rows:
    """Return the change that records the offered copies which are safe."""
    ledger = s.replica.ledger
    placed = []
    for node in s.group.present:
        for offer in s.group.peers[node].inventory.belongings.offers:
            name = ledger.names.get(offer.uuid)
            if name is not None and _should_record_offer(s, row := ledger.placements[name], node, offer):
                placed.append(replace(_with_series(s, row), vm=with_copy(row.vm, offer.copy)))
    return Rows(placed=tuple(placed))


def differs_only_in_copy(old: Placed | None, new: Placed) -> bool:
    """Return whether the row has got another copy, and nothing else."""
    if old is None or copy_of(old.vm) == copy_of(new.vm):
        return False
    same_series = (
        old
        if copy_series_of(old) == copy_series_of(new)
        else replace(old, later=with_fields(old.later, series=copy_series_of(new)))
    )
    return new == replace(same_series, vm=with_copy(old.vm, copy_of(new.vm)))


def copy_series_of(row: Placed) -> str:
    """Return what tells this VM's copies from those of a forgotten VM with its UUID; '' if an earlier release began them."""
    return row.later.series


def _with_series(s: LedgerScope, row: Placed) -> Placed:
    """Return the row, with a new series if the VM has no copy yet. Only the first copy begins a series. A later change would
    void the receipts of nodes that are cut off."""
    if copy_of(row.vm) is not None:
        return row
    series = json.dumps(str(s.replica.version))  # the receipts on the nodes' disks contain the quotes too
    return replace(row, later=with_fields(row.later, series=series))


def _should_record_offer(s: LedgerScope, row: Placed, sender: NodeId, offer: CopyOffer) -> bool:
    if (row.node, row.generation, row.to) != (sender, offer.generation, offer.to):
        return False
    known = copy_of(row.vm)
    if known is not None and known.sha256 == offer.copy.sha256:
        return known != offer.copy
    storing = {node for node in s.group.present if offer.copy.sha256 in s.group.peers[node].inventory.belongings.stored}
    return is_safe_on(s, storing | {sender})
