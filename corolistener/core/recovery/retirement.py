"""Takes a node that the nodelist no longer has out of the ledger: first out of the rows of VMs, then its vote.

A stopped VM goes to a member, which starts it from its stored definition and its copied state, as after a failover. A VM that
no member could start stays placed on the removed node, with the proof about that node, until an operator starts or forgets it.
"""

from dataclasses import replace

from corolistener.core.fencing import drill_results
from corolistener.core.ledger import replication, sync
from corolistener.core.membership import presence
from corolistener.core.model import needs
from corolistener.core.model.migration import outside
from corolistener.core.model.rows import EMPTY, Maintenance, Placed, Rows
from corolistener.core.placement import inputs
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery import home_marks
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, NodeId


def next_change(s: RecoveryScope, now: Instant) -> Rows:
    """Return the next change of the ledger for an unlisted node.

    The node's votes count until it is dismissed. Only one node is dismissed at a time, after all earlier changes are committed.
    This ensures that every majority before the dismissal overlaps with every majority after it.
    """
    if (
        replication.committed_index(s) < s.replica.version.index
        or s.local_file.file != s.in_force.file
        or not s.transaction.idle
    ):
        return EMPTY
    listed = {entry.id for entry in s.in_force.nodes}
    ledger = s.replica.ledger
    named = {*ledger.known, *ledger.proofs, *sync.nodes_in_state(ledger, sync.OUT)}
    named.update(ledger.placements[name].later.marks.home or ledger.placements[name].node for name in ledger.returning)
    for node in sorted(named - listed):
        if presence.is_present(s, node) or node in s.group.ring_nodes:
            continue
        if node in s.changes.retired or now >= s.changes.relisted_by:
            rows = _release_vms(s, node) or _dismiss_node(s, node)
        else:
            rows = EMPTY if ledger.at.get(node) else _dismiss_node(s, node)
        if rows:
            return rows
    return _retired_node_cleanup(s, listed)


def _release_vms(s: RecoveryScope, node: NodeId) -> Rows:
    """Return the change after which no VM returns to the node, and its stopped VMs belong to members."""
    if returning := home_marks.vms_away_from(s, node):
        return Rows(placed=home_marks.without_homes(returning))
    if s.replica.ledger.proof_about(node) is None or s.replica.ledger.panic is not None:
        return EMPTY
    moved = (_placed_on_member(s, row) for row in s.replica.ledger.placements_on(node))
    return Rows(placed=tuple(filter(None, moved)))


def _placed_on_member(s: RecoveryScope, row: Placed) -> Placed | None:
    """Return the row of a stopped VM on a member that could start it, or None. The VM needs no room while it is off."""
    if row.on or row.to or row.frozen or needs.ties_of(row.vm) or outside.mark_of(row.vm):
        return None
    weightless = replace(row.vm, memory_kib=0, together=frozenset(), apart=frozenset())
    planned = inputs.choose_nodes(s, [replace(row, vm=weightless)])
    if not planned.placements:
        return None
    node = planned.placements[0].node
    s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=node, was=row.node, why="it is off, and its node was removed")
    return replace(row, node=node, generation=row.generation + 1, tried=())


def _dismiss_node(s: RecoveryScope, node: NodeId) -> Rows:
    """Return the change that removes the node's own rows. The proof stays while a VM is placed on the node.

    A node that is out of sync stays so until its dismissal is committed, because that commit would otherwise need its vote.
    """
    ledger = s.replica.ledger
    proof = ledger.proof_about(node) if ledger.at.get(node) else None
    if ledger.at.get(node) and proof is None:
        return EMPTY
    is_out = node in sync.nodes_in_state(ledger, sync.OUT)
    has_needless_proof = node in ledger.proofs and proof is None
    if not (node in ledger.known or is_out or has_needless_proof):
        return EMPTY
    if node in ledger.known:
        s.out.log(NoteCode.DISMISSED, node=node)
    return Rows(
        dismissed=(node,),
        proven=() if proof is None else (proof,),
        maintenance=_lasting_maintenance(s, node),
        extras=() if is_out and node in ledger.known else sync.row_removals(s, node),
    )


def _lasting_maintenance(s: RecoveryScope, node: NodeId) -> tuple[Maintenance, ...]:
    """Return the operator's maintenance of an unlisted node that may return with a new address. A dismissal would end it."""
    row = s.replica.ledger.maintenance.get(node)
    if row is None or row.incarnation or node in s.changes.retired:
        return ()
    return (row,)


def _retired_node_cleanup(s: RecoveryScope, listed: set[NodeId]) -> Rows:
    """End the maintenance and the drill results of a node that is removed for good. A new node may then get its id.

    A failed drill must count until the node is proven off.
    """
    ledger = s.replica.ledger
    for node in sorted(s.changes.retired - listed):
        if presence.is_present(s, node) or (node in ledger.known and ledger.proof_about(node) is None):
            continue
        recalled = (node,) if node in ledger.maintenance else ()
        if rows := Rows(recalled=recalled, extras=drill_results.rows_to_remove_node(ledger, node)):
            return rows
    return EMPTY
