"""This module reports whether a node is present, according to the group."""

from collections.abc import Iterable

from corolistener.core.membership import old_daemons
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model import config
from corolistener.core.protocol import commands
from corolistener.ids import NodeId


def is_present(s: MembershipScope, node: NodeId) -> bool:
    """Return True if the node is in the view, or if its daemon is restarting or about to send its Hello.

    A hung daemon stays in the CPG group, but its node counts as lost once the daemon is declared absent.
    So does a node whose daemon is too old, unless that daemon may have a lease.
    """
    group = s.group
    if node in group.peers or node in group.pending:
        return True
    if node in old_daemons.ignored_nodes(s):
        return old_daemons.may_have_lease(s, node)
    return node in group.here and node not in group.hung


def has_any_storage_failed(s: MembershipScope) -> bool:
    """Return whether a member has reported a failed storage. Such a half lets the other go first (safety rule 41)."""
    return any(not each.vm for peer in s.group.peers.values() for each in peer.health.storages)


def node_name(s: MembershipScope, node: NodeId) -> str:
    """Return a node's name for operators. The fallback is the word `node` followed by the id."""
    return config.node_display_name(s.in_force.nodes, node)


def format_node_names(s: MembershipScope, nodes: Iterable[NodeId]) -> str:
    """Return the names of these nodes, in the order of their ids."""
    return ", ".join(node_name(s, node) for node in sorted(nodes))


def command_argument(s: MembershipScope, *nodes: NodeId) -> str:
    """Return the argument that selects these nodes in a suggested command."""
    names: dict[int, str] = {entry.id: entry.name for entry in s.in_force.nodes}
    return ",".join(commands.node_argument(node, names) for node in nodes)
