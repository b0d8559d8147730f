"""Keeps the marks of VMs (core/model/preferences) up to date when something else than a voluntary move places them."""

from collections.abc import Iterable
from dataclasses import replace

from corolistener.core.model import preferences
from corolistener.core.model.later import with_fields
from corolistener.core.model.preferences import Marks
from corolistener.core.model.rows import Placed
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import NodeId

STAY = ("stay", "true")
"""In `Maintenance.later`: the VMs that this maintenance moves away do not return."""


def with_marks(row: Placed, marks: Marks) -> Placed:
    """Return the row with these marks."""
    return row if marks == row.later.marks else replace(row, later=with_fields(row.later, marks=marks))


def with_home_if_drained(s: RecoveryScope, row: Placed) -> Placed:
    """Return the row of a VM that must leave its node. If a maintenance is the cause, that node becomes its home.

    A VM that has a home already keeps it, because a rolling reboot may move a VM several times.
    """
    marks = row.later.marks
    closed = s.replica.ledger.maintenance.get(row.node)
    planned = closed is not None and (closed.drained or bool(closed.incarnation)) and STAY not in closed.later
    home = marks.home if marks.home != row.node else NodeId(0)
    if not home and planned and s.config.vms.voluntary.returns:
        home = row.node
    return with_marks(row, Marks(home, marks.held and bool(home)))


def with_operator_hold(s: RecoveryScope, row: Placed) -> Placed:
    """Return the row of a VM that an operator sends to another node. No automatic move may undo that."""
    scores, failback = preferences.preferences_of(row.vm)
    second_best = failback and scores.get(row.to or row.node, 0) < max(scores.values(), default=0)
    held = second_best or s.config.vms.voluntary.balance == "memory"
    return with_marks(row, Marks(held=held))


def vms_away_from(s: RecoveryScope, node: NodeId) -> list[Placed]:
    """Return the VMs whose home is this node."""
    rows = (s.replica.ledger.placements[name] for name in sorted(s.replica.ledger.returning))
    return [row for row in rows if row.later.marks.home == node]


def without_homes(rows: Iterable[Placed]) -> tuple[Placed, ...]:
    """Return these rows without their homes."""
    return tuple(with_marks(row, Marks()) for row in rows)


def rows_clearing_stale_homes(s: RecoveryScope) -> tuple[Placed, ...]:
    """Return new rows for the VMs that are at home, or on a node that they prefer to it."""
    found = []
    for name in sorted(s.replica.ledger.returning):
        row = s.replica.ledger.placements[name]
        home, held, failures = row.later.marks
        better = not held and preferences.node_score(row.vm, row.node) > preferences.node_score(row.vm, home)
        if home and not row.to and (home == row.node or better):
            found.append(with_marks(row, Marks(held=held and home == row.node, failures=failures)))
    return tuple(found)
