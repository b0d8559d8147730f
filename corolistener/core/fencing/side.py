"""Gathers the facts about this node's side of the cluster, and returns their verdict (core/membership/verdict)."""

from dataclasses import replace

from corolistener.core.disk import arbiter, beats
from corolistener.core.fencing import holds, proofs, schedule, start_grace, vm_witness
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, state_disk, sync, witnesses
from corolistener.core.membership import presence, uplink, verdict, votes
from corolistener.core.membership.verdict import Absence, Members, Verdict, Votes, Wait, Waits
from corolistener.core.model.config import ProofKind
from corolistener.ids import Instant, NodeId


def current_verdict(s: FencingScope, now: Instant) -> Verdict:
    """Return whether this node's side may act. A view that is still forming has no verdict of its own."""
    counted = vote_facts(s, now)
    restarting = any(presence.is_present(s, node) for node in sync.absent_in_sync_nodes(s))
    if s.group.joined and counted.corosync and (restarting or not s.group.settled or s.me not in s.group.peers):
        if not s.quorate or replication.is_quorate_but_cannot_commit(s) or not s.lease.is_valid(now):
            return Waits(Wait.RING, Instant(now + s.config.timing.restart_ms))
        return verdict.ACTS
    half = start_grace.are_members_a_half(s)
    awaited = proofs.nodes_needing_proof(s) if half or s.replica.ledger.panic is None else set()  # a panic takes nothing over
    lost = sorted(node for node in awaited if s.replica.ledger.proof_about(node) is None)
    return verdict.judge_side(
        counted, member_facts(s), [absence_facts(s, node, s.elected.master, half, now) for node in lost], now
    )


def vote_facts(s: FencingScope, now: Instant) -> Votes:
    found = votes.gather_facts(s, now)
    quorum = s.quorum
    ahead = (node for node in found.absent if quorum.without and node not in quorum.without[-1])
    return replace(
        found,
        corosync=found.corosync and s.group.joined,
        half=sync.can_half_be_quorate(s)
        and all(2 * whole.votes_of(s.group.present) == whole.total_votes for whole in quorum.wholes),
        ballot_ends=_ballot_ends_at(s, now),
        left_out=tuple(ahead),
    )


def _ballot_ends_at(s: FencingScope, now: Instant) -> Instant | None:
    """Return when the disk will have decided between the halves; None if this half does not bid, or may never."""
    if s.config.disk is None or not s.arbitrated or not s.arbiter.undecided or s.arbiter.refusal:
        return None
    bids_at = max(now, s.arbiter.bid_at)
    if arbiter.should_delay_bid(s, now):
        watched_at = s.group.ring_since + s.config.disk.stale_ms
        if now < watched_at:
            bids_at = Instant(watched_at)
        elif s.uplink.dead:
            return None
        else:
            bids_at = Instant(now + uplink.remaining_doubt_ms(s, now))
    return Instant(bids_at + beats.overdue_after_ms(s))


def member_facts(s: FencingScope) -> Members:
    """Return the facts about the members. Only their master must be current."""
    missing = tuple(sync.absent_in_sync_nodes(s))
    if not replication.is_quorate_but_cannot_commit(s):
        writing = set(s.group.present).difference(state_disk.unwritable_members(s))
        stores = not proofs.nodes_awaiting_recovery(s) or writing == set(s.group.present) or replication.can_commit(s, writing)
        return Members(missing=missing, voted=have_members_quorum(s), stores=stores, commits=True)
    intact = [node for node, version in witnesses.member_versions(s).items() if version != witnesses.NOTHING]
    leading = s.elected.master == s.me
    return Members(
        missing=missing,
        voted=have_members_quorum(s),
        stores=not (leading and state_disk.is_failing(s)),
        commits=False,
        joined=not are_all_missing_nodes_new(s),
        complete=replication.intersects_every_quorum(s, intact),
        current=not leading or sync.is_ledger_current(s),
    )


def have_members_quorum(s: FencingScope) -> bool:
    """Return whether the members have a quorum by themselves. The ring may owe its quorum to a node without a daemon."""
    return s.quorum.is_reached_by(s.group.present)


def are_all_missing_nodes_new(s: FencingScope) -> bool:
    """Return whether all missing nodes have only just been listed. That is the normal course of a `join`."""
    return s.me in s.replica.ledger.known and s.replica.ledger.known.keys().isdisjoint(sync.absent_in_sync_nodes(s))


def absence_facts(s: FencingScope, node: NodeId, master: NodeId | None, half: bool, now: Instant) -> Absence:
    """Return the verdict's row about a node, from the schedule. A node that is not lost is taken to be lost now."""
    answered_at = None
    if _would_fence(s, master, node):
        runs_at = max(now, schedule.agent_allowed_at(s, node, now))
        answered_at = Instant(runs_at + vm_witness.remaining_delay_ms(s, node, runs_at) + s.config.timing.agent_ms)
    spared = node in s.fencing.gone and start_grace.is_spared_while_link_dead(s, node) and not proofs.has_evidence(s, node)
    held = holds.is_held(s, node, now) and node not in s.fencing.requested
    return Absence(node, spared, schedule.proof_at(s, node, now, half=half), answered_at, held)


def _would_fence(s: FencingScope, master: NodeId | None, node: NodeId) -> bool:
    """Return whether this master has a working fence agent for a node, and would run it."""
    if master is None or master not in s.group.peers or node not in nodes_fenceable_by(s, master):
        return False
    if ProofKind.AGENT not in proofs.accepted_kinds(s, node) or node in nodes_with_failed_fence(s):
        return False
    if node not in s.fencing.gone:
        return True  # `plan` reports a panic as a gap of its own
    return s.replica.ledger.panic is None and schedule.is_agent_useful(s, node)


def nodes_fenceable_by(s: FencingScope, member: NodeId) -> tuple[NodeId, ...]:
    """Return the nodes that a member can fence."""
    return s.group.peers[member].fences or ()


def nodes_with_failed_fence(s: FencingScope) -> set[NodeId]:
    """Return the lost nodes that a fence agent of any member could not switch off."""
    return {lost for peer in s.group.peers.values() for lost, _ in peer.unfenced}
