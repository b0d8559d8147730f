"""Decides when no other node can run the service (safety rule 4).

A member reports whether it holds the service. Every listed node outside the view must have said farewell, be fenced, or have
been out for `lease + grace` while this node had a lease, because its keeper has then ended the service. That needs no memory of
who was master. The members remember the possible holders only for the cases in which a timeout is not enough: a database, two
nodes, and a node for which another member needs a proof.

In such a case the node is *unattended*, and the master fences it like a lost node with VMs. Every missing node may have been
master, unless the daemons that remember an earlier view are a quorum. A hook's `status` is no memory.

A farewell counts only if this master has had its lease ever since. For a service with `killable = false`, only a fence agent's
proof shortens the wait. A master that has started the service does not wait again, because any other master would wait for it.

A quorum device may move its vote without a change of the ring. If the members that remember earlier primary views have no
majority without the device, they assume that every absent node ran the service until then, and wait for lease and grace.
"""

from corolistener.core.fencing import holds, proofs
from corolistener.core.ledger import replication, sync
from corolistener.core.mastership import database_hosts, service_limits
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership import old_daemons, presence
from corolistener.core.membership.facts import LeaseExpired, NodeLeft, NodesLost, PrimaryViewJoined, ServiceReleased, ViewFormed
from corolistener.core.model.config import ProofKind
from corolistener.ids import Instant, NodeId

FINAL = (ProofKind.AGENT, ProofKind.FAREWELL)
"""The proofs that also end the wait for a service that cannot be killed."""


def nodes_that_may_serve(s: MastershipScope, now: Instant) -> list[NodeId]:
    """Return the other nodes that may still run the service, sorted."""
    return sorted(node for node in _suspected_holders(s) if (at := service_stopped_at(s, node)) is None or now < at)


def _suspected_holders(s: MastershipScope) -> set[NodeId]:
    holders = s.holders
    if holders.sole:  # no node outside the view can have started the service, because it would wait for this node
        return {node for node in holders.possible if s.group.is_member_or_pending(node)} - {s.me}
    outside = {entry.id for entry in s.in_force.nodes} - s.group.peers.keys() - holders.left
    return (holders.possible | outside) - {s.me}


def service_stopped_at(s: MastershipScope, node: NodeId) -> Instant | None:
    """Return the time from which a node certainly does not run the service; None if that needs a report or a proof."""
    if s.group.is_member_or_pending(node):
        return None
    known = proofs.announcement_of(s, node)
    proof = _committed_proof_kind(s, node)
    since = s.fencing.gone.get(node)
    if proof is not None and (proof in FINAL or not known.stop_ms):
        return Instant(0)
    needs_proof = node in s.holders.unattended or (node in s.holders.possible and may_be_quorate(s, node))
    if since is None or s.holders.leased_since is None:
        return None
    since = max(since, s.holders.leased_since)
    if needs_proof and proof is None:
        return _keeper_vouches_at(s, node, since)
    if node in s.holders.named_unattended:  # its daemon may be restarting, and would stop the service
        since = max(since, s.fencing.grace_until.get(node, since))
    reset_ms = known.watchdog_ms + s.config.timing.margin_ms if needs_proof and proof is ProofKind.WATCHDOG else 0
    return Instant(since + service_wait_ms(s, node) + reset_ms)


def _keeper_vouches_at(s: MastershipScope, node: NodeId, since: Instant) -> Instant | None:
    """Return since when a held node runs no service. Its keeper asks to hold only if the kill has succeeded by then."""
    ended_at = Instant(since + service_wait_ms(s, node) + s.config.timing.margin_ms)
    return ended_at if holds.may_still_renew(s, node) and holds.has_asked_to_hold_after(s, node, ended_at) else None


def may_be_quorate(s: MastershipScope, node: NodeId) -> bool:
    """Return whether a node outside the view may have a quorum too: by two_node, or because its daemon is too old.

    two_node gives none to a node that is out of sync, or was removed.
    """
    if old_daemons.may_have_lease(s, node):
        return True
    return not s.quorum.exclusive and s.nodelist_entry(node) is not None and not sync.is_committed_out_of_sync(s, node)


def service_wait_ms(s: MastershipScope, node: NodeId) -> int:
    """Return how long the service may run on a lost node: by this node's settings or that node's, whichever is longer."""
    known = proofs.announcement_of(s, node)
    return max(s.config.timing.holder_deadline_ms, known.lease_ms + service_limits.may_last_ms(known))


def _committed_proof_kind(s: MastershipScope, node: NodeId) -> ProofKind | None:
    """Return the kind of the committed proof that a lost node runs nothing, or None."""
    proof = s.replica.ledger.proof_about(node)
    valid = proof is not None and not presence.is_present(s, node) and replication.committed_index(s) >= s.replica.version.index
    return proof.kind if proof is not None and valid else None


def track_unattended(s: MastershipScope, now: Instant) -> None:
    """Record the start of the lease, and for which possible holders the master needs a proof.

    With a database, these are all that are outside the view, because clients may still be writing to the old primary. A
    member that knows of no database still follows the Hellos of the others (`Holders.named_unattended`).
    """
    holders = s.holders
    group = s.group
    if holders.leased_since is None and s.lease.is_valid(now):
        holders.leased_since = now
    outside = {node for node in holders.possible if node != s.me and not group.is_member_or_pending(node)}
    if s.config.serving.promotes or (outside and database_hosts.has_cluster_a_database(s)):
        holders.unattended = outside
        return
    named = outside & holders.named_unattended
    new = {
        node
        for node in named - holders.unattended - group.down
        if node in group.ring_nodes and not presence.is_present(s, node)
    }
    holders.unattended = (holders.unattended & named) | new
    s.out.hello = s.out.hello or bool(new)  # a member that has restarted does not know that this node needs a proof


def drop_stopped_holders(s: MastershipScope, now: Instant) -> None:
    """Drop the possible holders that no longer run the service. Only a member of the primary view may decide that."""
    holders = s.holders
    if s.quorate and s.standing.epoch == s.group.epoch:
        holders.possible -= {
            n for n in holders.possible if n != s.me and (at := service_stopped_at(s, n)) is not None and now >= at
        }
        holders.unattended &= holders.possible
    if s.role.acting and not holders.sole:
        holders.sole = not nodes_that_may_serve(s, now)


def next_deadlines(s: MastershipScope) -> list[Instant | None]:
    """Return when the wait for each node ends. core/fencing/proofs schedules the reminders."""
    return [service_stopped_at(s, node) for node in _suspected_holders(s)]


def on_nodes_lost(s: MastershipScope, fact: NodesLost, now: Instant) -> None:
    if s.elected.master in fact.nodes:
        s.holders.former = s.elected.master


def on_service_released(s: MastershipScope, fact: NodeLeft | ServiceReleased, now: Instant) -> None:
    """Record that a node no longer runs the service."""
    if fact.node in s.holders.possible:
        s.holders.former = fact.node
    s.holders.possible.discard(fact.node)
    if isinstance(fact, NodeLeft) or fact.node not in s.group.peers:
        s.holders.left.add(fact.node)


def on_lease_expired(s: MastershipScope, fact: LeaseExpired, now: Instant) -> None:
    """Restart all waits: the other nodes may form a view without this node."""
    s.holders.leased_since = None
    s.holders.left.clear()


def on_view_formed(s: MastershipScope, fact: ViewFormed, now: Instant) -> None:
    """Take the possible holders from the Hellos of the members."""
    formed = fact.formed
    holders = s.holders
    holders.possible = set(formed.holders)
    holders.remembering = formed.remembering
    if (holders.unattended & holders.named_unattended & formed.holders) - formed.unattended - formed.peers.keys():
        s.out.hello = True  # see `track_unattended`: this node's Hello was sent too early
    holders.unattended |= formed.unattended
    holders.left -= formed.holders | formed.peers.keys()
    if s.me in formed.left_behind:
        holders.left.clear()
        holders.sole = False
    holders.named_unattended = (holders.named_unattended | formed.unattended) - formed.peers.keys()


def on_primary_view_joined(s: MastershipScope, fact: PrimaryViewJoined, now: Instant) -> None:
    """Count every missing node as a possible holder, unless the members that remember earlier views form a quorum.

    Without such a quorum, a missing node may have run the service in a view that no member knows about.
    """
    if (
        not s.role.acting
        and not s.holders.sole
        and not s.quorum.is_reached_without_device(s.holders.remembering & set(s.group.present))
    ):
        s.holders.possible |= {
            entry.id for entry in s.in_force.nodes if not s.group.is_member_or_pending(entry.id)
        } - s.holders.left
