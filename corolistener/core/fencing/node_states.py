"""The one answer to "what is this node?", for requests, drains, `disarm` and the views. No proof relies on it.

Callers match the answer exhaustively, so that mypy finds every place that a new state concerns.
"""

from enum import Enum

from corolistener.core.fencing import holds
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.membership import presence
from corolistener.ids import Instant, NodeId


class NodeState(Enum):
    """What this node knows about a node. Only OFF rules out that VMs run there."""

    MEMBER = "member"
    """Its daemon is in the view, and reports its VMs."""
    RESTARTING = "restarting"
    """Its daemon is expected within seconds."""
    HELD = "held"
    """It has no working daemon, and its keeper is heard to hold its VMs (safety rule 49)."""
    PERHAPS_HELD = "perhaps-held"
    """It has no working daemon, and a hold is neither heard nor ruled out yet. Views show it as lost."""
    LOST = "lost"
    """It is away, and nothing proves that it runs nothing."""
    OFF = "off"
    """The ledger has a proof that it runs nothing."""


def node_state_of(s: FencingScope, node: NodeId) -> NodeState:
    """Return the state of a node as of the last step. The first match decides."""
    now = s.pace.last_step
    if node in s.group.present:
        return NodeState.MEMBER
    if presence.is_present(s, node):
        return NodeState.RESTARTING
    if s.replica.ledger.proof_about(node) is not None:
        return NodeState.OFF  # a node that was fenced a moment ago has a recent beat too
    if holds.is_held(s, node, now) or _was_hold_heard_lately(s, node, now):
        return NodeState.HELD
    if holds.may_still_renew(s, node):
        return NodeState.PERHAPS_HELD
    return NodeState.LOST


def _was_hold_heard_lately(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether the keeper of a lost node in the ring has asked to hold within the last lease. `holds.is_held` waits for a
    beat from after the daemon's loss. The VMs must not look lost in that second."""
    sighting = s.hold.report.sighting_of(node)
    if sighting is None or now >= sighting.before + s.config.timing.lease_ms:
        return False
    return node in s.group.ring_nodes and s.group.gone.get(node) == "lost"
