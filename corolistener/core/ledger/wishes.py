"""Keeps an operator's wish in the VM's row (safety rule 50).

A wish counts only in the term that it names, and each term renews the wishes of the term before it. A stored ledger can have a
wish of an earlier term: a master up to 0.5.0 copied it with the row, even when it accepted a newer command.
"""

from dataclasses import replace

from corolistener.core.ledger import member_reports
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.later import with_fields
from corolistener.core.model.rows import Placed, Rows, Version
from corolistener.core.model.wish import Goal, TermWish, Wish


def wish_of(s: LedgerScope, row: Placed) -> Wish | None:
    return _wish_in_term(row, s.replica.version)


def goal_of(s: LedgerScope, row: Placed) -> Goal | None:
    wish = wish_of(s, row)
    return None if wish is None else wish.goal


def wants_instance_ended(s: LedgerScope, row: Placed) -> bool:
    """Return whether an operator wants the VM's present instance to end."""
    wish = wish_of(s, row)
    return wish is not None and wish.ends


def with_wish(s: LedgerScope, row: Placed, goal: Goal, force: bool = False, shutdown_ms: int = 0) -> Placed:
    """Return the row with a new wish in place of any earlier one. The VM counts as running until the wish is fulfilled."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    seen = row.node in s.group.present and member_reports.is_inventory_complete(s, row.node)
    labelled = seen and (report is None or bool(report.generation))
    return _with_wish_in_term(replace(row, on=True), Wish(goal, force, labelled, shutdown_ms), s.replica.version)


def without_wish(row: Placed) -> Placed:
    return replace(row, later=with_fields(row.later, wish=None))


def renewals_for_new_term(s: LedgerScope, base: Version) -> Rows:
    """Return the change with which a new term renews the wishes of the term of `base`, and deletes all others."""
    ledger = s.replica.ledger
    rows = []
    for name in sorted(ledger.wished):
        row = ledger.placements[name]
        wish = _wish_in_term(row, base)
        rows.append(without_wish(row) if wish is None else _with_wish_in_term(row, wish, s.replica.version))
    return Rows(placed=tuple(rows))


def _with_wish_in_term(row: Placed, wish: Wish, at: Version) -> Placed:
    return replace(row, later=with_fields(row.later, wish=TermWish(wish, at.seq, at.term, at.opener)))


def _wish_in_term(row: Placed, at: Version) -> Wish | None:
    stored = row.later.wish
    if stored is None or (stored.seq, stored.term, stored.opener) != (at.seq, at.term, at.opener):
        return None
    return stored.wish
