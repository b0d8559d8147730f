"""What all nodes know about a live migration that does not succeed: its cancellation, and the kind of its failure."""

import json
from dataclasses import replace

from corolistener.core.model.rows import Placed

KEY = "cancelled"
"""The key in a row's `later` that names the operator who has cancelled the move."""
CANCELLED, DIVERGES = "it was cancelled by", "it does not converge"
SLOW, HUNG = "slow", "hung"
"""The values of `Trouble.lag`. A hung migration has been aborted or has failed, but its move does not end."""


def cancel(row: Placed, by: str) -> Placed:
    """Return the row that asks the source to abort the migration."""
    return replace(row, later=tuple(sorted({**dict(row.later), KEY: json.dumps(by or "an operator")}.items())))


def cleared(row: Placed) -> Placed:
    """Return the row without a cancellation."""
    return replace(row, later=tuple(each for each in row.later if each[0] != KEY)) if row.later else row


def cancelled(row: Placed) -> str:
    """Return a text that says who has cancelled the row's move, or ''."""
    by = dict(row.later).get(KEY) if row.to else None
    return f"{CANCELLED} {json.loads(by)}" if by else ""
