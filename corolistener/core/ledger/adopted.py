"""Tracks whether a node has stored that the cluster adopted one of its VMs (safety.md, rule 1).

The node's next daemon process learns that from the row on its disk, or from the instance's label. Without both, it may take
the VM for unmanaged, let it run without a lease, and feed the watchdog. Until one is known to be stored, the row has a mark.
"""

import json
from dataclasses import replace

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.rows import Placed, Version
from corolistener.ids import NodeId

KEY = "adopted"
"""The key in `Placed.later` for the ledger version to which the row was added, as [seq, term, index]."""


def marked(s: LedgerScope, row: Placed) -> Placed:
    """Return the row of a VM that the next change of the ledger adopts."""
    at = s.replica.version
    return replace(row, later=((KEY, json.dumps([at.seq, at.term, at.index])),))


def labelled(row: Placed) -> Placed:
    """Return the row of a VM whose instance has a label."""
    return replace(row, later=tuple(each for each in row.later if each[0] != KEY)) if row.later else row


def unstored(s: LedgerScope, node: NodeId) -> bool:
    """Return True if the node may have stored neither the row nor the label of one of its VMs."""
    rows, heard = s.replica.ledger.placements, s.replica.heard.get(node, Version())
    marks = (text for name in s.replica.ledger.at.get(node, ()) for key, text in rows[name].later if key == KEY)
    return any([heard.seq, heard.term, heard.index] <= json.loads(text) for text in marks)
