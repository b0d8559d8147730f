"""Takes the snapshot of placement/layout from the core's state. That module imports no room, so commands load it fast."""

from corolistener.core.membership import presence
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model.rows import EMPTY, Placed, Rows
from corolistener.core.model.vm import Capacity
from corolistener.core.placement import inputs
from corolistener.core.placement.layout import Layout
from corolistener.ids import NodeId


def cluster_layout(s: MirrorsScope, change: Rows = EMPTY) -> Layout:
    """Return the layout of the cluster, as it would be after the ledger change `change`."""
    ledger = s.replica.ledger
    rows = [row for _, row in sorted((ledger.placements | {row.vm.name: row for row in change.placed}).items()) if row.on]
    closed = ledger.maintenance | {each.node: each for each in change.maintenance}
    drained = [node for node in s.group.present if node in closed and closed[node].drained]
    layout = _layout_after_moves(s, rows, inputs.nodes_taking_vms(s, closed), drained)
    for node in drained:
        movable = (row for row in rows if (row.to or row.node) == node and not row.frozen and not inputs.why_immovable(s, row))
        layout, _ = layout.after_relocating(inputs.vm_with_migration_needs(s, row) for row in movable)
    return layout


def _layout_after_moves(s: MirrorsScope, rows: list[Placed], takers: list[Capacity], drained: list[NodeId]) -> Layout:
    """Return the layout in which each moving VM has arrived, unless its target is lost."""
    vms = tuple((row.vm, row.to if row.to and presence.is_present(s, row.to) else row.node) for row in rows)
    holders = {node for _, node in vms}
    return Layout(
        hosts=tuple(capacity for node in s.group.present if (capacity := s.group.peers[node].capacity) is not None),
        takers=tuple(takers),
        vms=vms,
        frozen=frozenset(row.vm.name for row in rows if row.frozen),
        absent=frozenset(node for node in holders if not presence.is_present(s, node)),
        leaving=frozenset(node for node in holders if node in drained or inputs.is_node_being_vacated(s, node)),
    )
