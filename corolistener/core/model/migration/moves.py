"""What all nodes know about a live migration: who has begun it, its cancellation, and the kind of its failure."""

from dataclasses import replace

from corolistener.core.model.later import with_fields
from corolistener.core.model.rows import MoveId, Placed, Relocation, UserJob
from corolistener.ids import NodeId

CANCELLED = "it was cancelled by"
DIVERGES = "it does not converge"
NO_LOCKS = "its disks are not known to lock between hosts, so libvirt could run it twice"
"""Why a user's migration is refused (safety rule 53)."""
SLOW = "slow"
HUNG = "hung"
"""The values of `Trouble.lag`. A hung migration has been aborted or has failed, but its move does not end."""


def with_cancellation(row: Placed, by: str) -> Placed:
    """Return the row that asks the source to abort the migration."""
    return replace(row, later=with_fields(row.later, cancelled_by=by or "an operator"))


def with_abandonment(row: Placed) -> Placed:
    """Return the row that asks the target to destroy its suspended instance."""
    return replace(row, later=with_fields(row.later, abandoned=_move_id(row)))


def is_abandoned(row: Placed) -> bool:
    """Return whether the master has given this move up. A master of an earlier release leaves the marks of past moves."""
    return row.later.abandoned == _move_id(row)


def with_job(row: Placed, job: str) -> Placed:
    """Return the row of a move whose migration a user has begun."""
    return replace(row, later=with_fields(row.later, jobs=(UserJob(_move_id(row), job),)))


def user_job_of(row: Placed | None) -> str:
    """Return the job of a user's move, or ''."""
    if row is None or not row.to or not row.live:
        return ""
    return next((each.job for each in row.later.jobs if each.move == _move_id(row)), "")


def may_user_job_take_over(row: Placed, to: NodeId) -> bool:
    """Return whether a user's migration to this node can take the place of the one that the cluster is about to begin."""
    return bool(to) and row.to == to and row.live and not (user_job_of(row) or row.asked or cancellation_text(row))


def with_relocation(row: Placed, force: bool, shutdown_ms: int) -> Placed:
    """Return the row of a move that an operator has ordered with `vm relocate`."""
    return replace(row, later=with_fields(row.later, relocation=Relocation(_move_id(row), force, shutdown_ms)))


def relocation_of(row: Placed) -> Relocation | None:
    """Return the operator's order for the row's move, or None if the move is live or the cluster's own."""
    order = row.later.relocation
    return order if order is not None and not row.live and order.move == _move_id(row) else None


def _move_id(row: Placed) -> MoveId:
    return MoveId(row.generation, row.to)


def without_move_marks(row: Placed) -> Placed:
    """Return the row without the marks of a move."""
    return replace(row, later=with_fields(row.later, cancelled_by=None, abandoned=None, jobs=(), relocation=None))


def cancellation_text(row: Placed) -> str:
    """Return a text that says who has cancelled the row's move, or ''."""
    by = row.later.cancelled_by
    return f"{CANCELLED} {by}" if row.to and by is not None else ""
