"""Decides when the master writes the arbiter into corosync.conf, or removes it (docs/guide/fencing.md#two-nodes).

That happens only while all nodes are members. An absent node would keep the old file, and decide a tie by another rule.
"""

from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.disk import arbiter, beats
from corolistener.core.ledger import sync
from corolistener.core.membership import presence
from corolistener.ids import Instant


def is_arbiter_wanted(s: ConfigurationScope) -> bool:
    """Return whether the settings ask for the arbiter, and the cluster has equal halves and no other quorum device."""
    cluster = s.local_file.cluster
    even = len(cluster.nodes) % 2 == 0 and all(each.votes == 1 for each in cluster.nodes)
    asked = s.has_disk and s.config.disk is not None and s.config.disk.arbiter
    return asked and even and (cluster.arbiter or not cluster.device)


def why_switch_must_wait(s: ConfigurationScope, now: Instant) -> str:
    """Return why corosync.conf cannot follow `is_arbiter_wanted` now, or ''."""
    behind = sync.nodes_in_state(s.replica.ledger, sync.OUT, sync.RETURNING)
    for node in sorted(arbiter.all_voters(s)):
        if node not in s.group.present or node in behind or s.replica.committed < 0:
            return f"{presence.node_name(s, node)} is not a member in sync"
        if is_arbiter_wanted(s) and not beats.is_node_beating(s, node, now):
            return f"the heartbeat of {presence.node_name(s, node)} does not move on the disk"
    return ""


def is_arbiter_switch_due(s: ConfigurationScope, now: Instant) -> bool:
    """Return whether the master must add or remove the arbiter now."""
    return is_arbiter_wanted(s) != s.local_file.cluster.arbiter and not why_switch_must_wait(s, now)
