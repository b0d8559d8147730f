"""Tracks whether a node has stored that the cluster adopted one of its VMs.

Safety rule 1, report every instance: A node reports every active domain whose name or UUID the ledger knows, whatever the
settings say. Only a complete inventory without the VM, under any name, proves that an instance is gone.

The node's next daemon process learns that from the row on its disk, or from the instance's label. Without both, it may take
the VM for unmanaged, let it run without a lease, and feed the watchdog. Until one is known to be stored, the row has a mark,
and neither a timeout nor a farewell that omits the VM is a proof (core/fencing/proofs).

A stored ledger version shows that the row is stored only if it is from the term of the adoption. In a later term, the master
records in the row that the node has stored that term.

A VM stays in the ledger even if it no longer meets the conditions of an adoption. It is still suspended without a lease, but is
not moved. A release (`manage="no"`) is a committed change too. Until the commit, the instance may run only under a lease.
"""

from dataclasses import replace

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.later import has_stored_field, with_fields
from corolistener.core.model.rows import Placed, RowLater, Version, is_same_term
from corolistener.ids import NodeId, VmName


def with_adoption_mark(s: LedgerScope, row: Placed) -> Placed:
    """Return the row of a VM that the next change of the ledger adopts."""
    at = s.replica.version
    return replace(row, later=RowLater(adopted=Version(at.seq, at.term, at.index)))


def without_adoption_mark(row: Placed) -> Placed:
    """Return the row of a VM whose node has stored the label or the row."""
    return replace(row, later=with_fields(row.later, adopted=None)) if has_stored_field(row.later, "adopted") else row


def unstored_rows(s: LedgerScope, node: NodeId) -> list[Placed]:
    """Return the rows of the VMs for which the node may have stored neither the row nor the label.

    Only a version of the adoption's own term shows that the row is stored. A later term may have been opened without the row.
    """
    rows = s.replica.ledger.placements
    heard = s.replica.heard.get(node, Version())
    marks = ((rows[name], _adoption_mark(rows[name])) for name in s.replica.ledger.at.get(node, ()))
    return [row for row, at in marks if at is not None and not (_is_same_term(at, heard) and heard.index > at.index)]


def rows_marked_in_earlier_terms(s: LedgerScope, node: NodeId) -> list[Placed]:
    """Return the rows on this node that were marked in an earlier term. The current term has contained them from its start."""
    rows = s.replica.ledger.placements
    marks = ((rows[name], _adoption_mark(rows[name])) for name in s.replica.ledger.at.get(node, ()))
    return [row for row, at in marks if at is not None and row.node == node and not _is_same_term(at, s.replica.version)]


def has_stored_term(s: LedgerScope, node: NodeId) -> bool:
    """Return True if the member has reported that it has stored the start of the current term."""
    return is_same_term(s.replica.acks.get(node, Version()), s.replica.version)


def may_keep_removed_row(s: LedgerScope, node: NodeId, name: VmName) -> bool:
    """Return True if the member's disk may still have a removed row with this name (safety rule 9).

    Any earlier term may have removed one, so the member must have stored the current term.
    """
    if name in s.replica.ledger.placements:
        return False
    return not has_stored_term(s, node) or s.replica.acks.get(node, Version()).index < s.replica.changed.get(name, 0)


def _adoption_mark(row: Placed) -> Version | None:
    """Return the version in the row's mark, or None. An instance of a later generation has had a label since its start."""
    return row.later.adopted if row.generation == 1 else None


def _is_same_term(at: Version, other: Version) -> bool:
    return (at.seq, at.term) == (other.seq, other.term)
