"""Tracks the possible holders: all nodes, reachable or not, that may still be running the service."""

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership.facts import (
    CorosyncGone,
    DaemonAbsent,
    NodeLeft,
    NodesLost,
    PrimaryViewJoined,
    ServiceReleased,
    ViewFormed,
)
from corolistener.core.membership.formation import Formed
from corolistener.core.model.view import Epoch
from corolistener.ids import Instant, NodeId


def nodes_lost(s: MastershipScope, fact: NodesLost, now: Instant) -> None:
    """Start the timeout after which lost nodes are assumed to have stopped the service.

    If a node's daemon may be restarting, this timeout starts only after the restart timeout has expired.
    """
    for node in fact.nodes:
        if node in s.holders.possible:
            s.holders.possible[node] = max(now, s.fencing.grace_until.get(node, now))
        if node == s.elected.master:
            s.holders.former = node
    _need_proofs(s)


def daemon_absent(s: MastershipScope, fact: DaemonAbsent, now: Instant) -> None:
    """Require a proof that an absent node has stopped the service, if the node may have been running it.

    A timeout is not enough: the node is in the ring, but has no daemon that could stop the service (`unattended`).
    """
    if s.holders.possible.get(fact.node, now) is None:
        s.holders.unattended.add(fact.node)
    if s.group.open:
        s.holders.absent.add(fact.node)


def _need_proofs(s: MastershipScope) -> None:
    """If the cluster has a database, require a proof that the service has stopped on each unreachable node that may run it.

    A new primary database is promoted only after a proof that the old primary has stopped. A timeout is not enough, because
    clients may still be writing to the old primary.
    """
    if s.config.serving.promotes:
        s.holders.unattended |= {node for node, since in s.holders.possible.items() if since is not None and node != s.me}


def released(s: MastershipScope, fact: NodeLeft | ServiceReleased, now: Instant) -> None:
    """Remove a node from the possible holders, because it no longer runs the service."""
    s.holders.unattended.discard(fact.node)
    if s.holders.possible.pop(fact.node, 0) != 0:
        s.holders.former = fact.node


def corosync_gone(s: MastershipScope, fact: CorosyncGone, now: Instant) -> None:
    """Mark all possible holders as unreachable and start their timeouts, because no node can be reached without corosync."""
    s.holders.possible = {node: now if since is None else since for node, since in s.holders.possible.items()}


def view_formed(s: MastershipScope, fact: ViewFormed, now: Instant) -> None:
    """Update the list of nodes that may still run the service (possible holders) from the new view.

    If such a node has no daemon that could stop the service, it is added to `unattended`: the master then waits for a proof,
    not for a timeout. This happens in two cases:
    - The node was declared absent.
    - The node ran the service before, and is now in the ring without its daemon.
    """
    formed = fact.formed
    known = {node for node, since in s.holders.possible.items() if since is not None} - s.holders.doubted
    s.holders.possible = _possible_holders(s, formed, now)
    alone = set(s.group.ring_nodes) - set(s.group.here) - set(s.group.pending)
    silent = (s.holders.absent | s.holders.unattended) - set(formed.peers)
    s.holders.unattended = set(formed.unattended) | (((known & alone) | silent) & set(s.holders.possible))
    uninformed = (formed.peers.keys() - formed.remembering) | formed.left_behind
    if uninformed and (known & alone & s.holders.possible.keys()) - formed.unattended:
        s.out.hello = True  # these members missed the earlier views, and one of them may be master: tell them
    s.holders.absent.clear()
    s.holders.doubted &= set(s.holders.possible)
    s.holders.remembering = formed.remembering
    _need_proofs(s)


def _possible_holders(s: MastershipScope, formed: Formed, now: Instant) -> dict[NodeId, Instant | None]:
    """Return, for each node that may still run the service, the time at which the node became unreachable.

    A reachable node maps to None. If this node did not observe the loss, the time is `now`.
    """
    saw = s.me not in formed.left_behind and s.standing.epoch != Epoch()
    holders: dict[NodeId, Instant | None] = {}
    for node in sorted(formed.holders):
        known = s.holders.possible.get(node) if saw else None
        holders[node] = None if node in formed.peers or node in s.group.pending else known if known is not None else now
    return holders


def primary_view_joined(s: MastershipScope, fact: PrimaryViewJoined, now: Instant) -> None:
    """Assume that any missing node may still run the service, unless the members that remember earlier views form a quorum.

    Without a quorum of such members, a missing node may have run the service in a view that no member knows about. If this node
    is already the acting master, it makes no such assumption.
    """
    present = set(s.group.present)
    if not s.role.acting and not s.quorum.trusts(s.holders.remembering & present):
        for entry in s.in_force.nodes:
            if entry.id not in present and entry.id not in s.group.pending:
                s.holders.doubted |= {entry.id} - set(s.holders.possible)
                s.holders.possible[entry.id] = now
        _need_proofs(s)
