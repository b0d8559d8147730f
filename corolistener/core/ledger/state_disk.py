"""The health of the state directories: a member whose disk is full or read-only gets no VMs, and counts for no promise."""

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership import presence
from corolistener.core.model.health import WHY_MOST
from corolistener.core.protocol.events import Probed
from corolistener.ids import NodeId

FAILURES = 3
"""This many failed writes of the ledger in a row are no passing error."""


def on_probed(s: LedgerScope, event: Probed) -> None:
    """Record what the probe has found. The ledger is written to test it: after a repair, that also refills its reserve."""
    replica = s.replica
    if event.state_disk != replica.probed:
        replica.probed = event.state_disk
        replica.retest = replica.retest or replica.open


def is_failing(s: LedgerScope) -> bool:
    """Return whether this node cannot store the ledger, not even in its reserve."""
    return s.replica.failures >= FAILURES


def local_problem(s: LedgerScope) -> str:
    """Return what is wrong with this node's state directory, or ''."""
    return (s.replica.probed or (s.replica.error if is_failing(s) else ""))[-WHY_MOST:]


def unwritable_members(s: LedgerScope) -> dict[NodeId, str]:
    """Return the members that report a problem of their state directory, each with that problem."""
    return {node: why for node in s.group.present if (why := s.group.peers[node].health.state_disk)}


def describe_unwritable_members(s: LedgerScope) -> str:
    """Return a text that names these members for an operator; '' if there are none."""
    return "; ".join(
        f"{presence.node_name(s, node)} cannot write to its disk ({why})" for node, why in unwritable_members(s).items()
    )
