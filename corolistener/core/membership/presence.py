"""This module reports whether a node is present, according to the group."""

from corolistener.core.membership.scope import MembershipScope
from corolistener.ids import NodeId


def here(s: MembershipScope, node: NodeId) -> bool:
    """Return True if the node is in the view, or if its daemon is restarting or about to send its Hello.

    A hung daemon stays in the CPG group, but its node counts as lost once the daemon is declared absent.
    """
    group = s.group
    return node in group.peers or node in group.pending or (node in group.here and node not in group.hung)


def lacks_storage(s: MembershipScope) -> bool:
    """Return whether a member has reported a failed storage. Such a half lets the other go first (safety rule 41)."""
    return any(not each.vm for peer in s.group.peers.values() for each in peer.health.storages)


def called(s: MembershipScope, node: NodeId) -> str:
    """Return a node's name for operators. The fallback is the word `node` followed by the id."""
    entry = s.entry(node)
    return entry.name if entry is not None and entry.name else f"node {node}"
