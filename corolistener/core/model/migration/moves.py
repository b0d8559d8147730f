"""What all nodes know about a live migration: who has begun it, its cancellation, and the kind of its failure."""

import json
from dataclasses import replace

from corolistener.core.model.rows import Placed

KEY = "cancelled"
"""The key in a row's `later` that names the operator who has cancelled the move."""
ABANDONED = "abandoned"
"""The key in a row's `later` that names the move whose target must destroy what has arrived."""
JOB = "job"
"""The key in a row's `later` that names a user's move, and the hypervisor's job that carries it out."""
CANCELLED, DIVERGES = "it was cancelled by", "it does not converge"
SLOW, HUNG = "slow", "hung"
"""The values of `Trouble.lag`. A hung migration has been aborted or has failed, but its move does not end."""


def cancel(row: Placed, by: str) -> Placed:
    """Return the row that asks the source to abort the migration."""
    return replace(row, later=tuple(sorted({**dict(row.later), KEY: json.dumps(by or "an operator")}.items())))


def abandon(row: Placed) -> Placed:
    """Return the row that asks the target to destroy its suspended instance."""
    return replace(row, later=tuple(sorted({**dict(row.later), ABANDONED: _named(row)}.items())))


def is_abandoned(row: Placed) -> bool:
    """Return whether the master has given this move up. A master of an earlier release leaves the marks of past moves."""
    return dict(row.later).get(ABANDONED) == _named(row)


def with_job(row: Placed, job: str) -> Placed:
    """Return the row of a move whose migration a user has begun."""
    return replace(row, later=tuple(sorted({**dict(row.later), JOB: json.dumps({_named(row): job})}.items())))


def job_of(row: Placed | None) -> str:
    """Return the job of a user's move, or ''."""
    if row is None or not row.to or not row.live:
        return ""
    return str(json.loads(dict(row.later).get(JOB, "{}")).get(_named(row), ""))


def _named(row: Placed) -> str:
    return json.dumps([row.generation, row.to])


def cleared(row: Placed) -> Placed:
    """Return the row without the marks of a move."""
    return replace(row, later=tuple(each for each in row.later if each[0] not in (KEY, ABANDONED, JOB))) if row.later else row


def cancelled(row: Placed) -> str:
    """Return a text that says who has cancelled the row's move, or ''."""
    by = dict(row.later).get(KEY) if row.to else None
    return f"{CANCELLED} {json.loads(by)}" if by else ""
