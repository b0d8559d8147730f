"""Decides when half of a cluster, such as one node of two, goes on alone (core/ledger/sync; safety rule 25).

The half has a quorum by two_node or a quorum device, but cannot commit. Its master collects the proofs about the missing
nodes, and opens a term that holds them. It does so only if it knows that the other half has not done the same.

It opens no other term, because a higher version without a commit could replace the other half's ledger later. A half that is
not current takes nothing, not even the cloud IP.

With corosync-qdevice, the half itself must have the vote in this ring, because the ring may owe its quorum to a node without a
daemon. It waits for the proof although the device excludes the other half. That wait lets the loser know, by its own boot id
and clock, whether the winner can have gone on. So no timeout counts before the watchdog's timeout and a margin after the
lease's end, not even `suspend`.
"""

from corolistener.core.fencing import holds, kinds, proofs, schedule, side, side_text, start_grace
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, sync, witnesses
from corolistener.core.membership import presence, verdict
from corolistener.core.membership.verdict import Need, NeedsOperator
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Proven
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def is_leading_half(s: FencingScope, now: Instant) -> bool:
    """Return whether this node must get the proofs with which its half goes on alone. With two_node, it is not acting yet."""
    running = s.lease.is_valid(now) and s.mode in (Mode.ADOPTING, Mode.RUNNING)
    half = running and s.elected.master == s.me and replication.is_quorate_but_cannot_commit(s)
    return half and not s.quorum.awaits_count and verdict.judge_ledger(side.member_facts(s)) == verdict.ACTS


def is_half_possibly_stale(s: FencingScope) -> bool:
    """Return whether the members are a half that must take nothing, because the other half may be going on without a vote."""
    if not start_grace.are_members_a_half(s) or side.are_all_missing_nodes_new(s):
        return False
    forgot = bool(s.replica.doubt) or s.replica.version == witnesses.NOTHING
    return (forgot and s.quorum.exclusive) or sync.may_be_stale(s)


def why_half_is_barred(s: FencingScope) -> str:
    """Return why no proof lets this half go on; '' if a proof would, as far as this node knows."""
    found = verdict.judge_ledger(side.member_facts(s))
    lasting = isinstance(found, NeedsOperator) and found.why in (Need.INCOMPLETE, Need.OUTDATED)
    return side_text.describe_verdict(s, found) if lasting else ""


def go_on_alone_if_proven(s: FencingScope, now: Instant) -> None:
    """Open a term without the missing nodes once each is proven to run nothing. Until then, log what is missing."""
    outvoted = s.quorum.without and s.matched and not s.quorate
    if outvoted and now >= _peers_expected_by(s) and (why := side_text.why_cannot_go_on_alone(s, now)):
        s.log_if_changed("ledger-waits", NoteCode.LEDGER_WAITS, why=why)
    if not replication.is_quorate_but_cannot_commit(s) or any(
        presence.is_present(s, node) for node in sync.absent_in_sync_nodes(s)
    ):
        return
    if is_leading_half(s, now):
        _open_term_if_all_proven(s, now)
    elif s.elected.master == s.me and s.mode is Mode.RUNNING and not s.arbiter.undecided:
        why = why_half_is_barred(s)
        if why and sync.absent_in_sync_nodes(s):  # a node that joins is a member before its vote counts
            s.log_if_changed("ledger-waits", NoteCode.LEDGER_WAITS, why=why)


def _peers_expected_by(s: FencingScope) -> Instant:
    """Return when a node that has just started would have met the others. Until then, their absence is not worth a log line."""
    return Instant(s.group.ring_since + s.config.timing.lease_ms)


def _open_term_if_all_proven(s: FencingScope, now: Instant) -> None:
    found = {node: proof_about(s, node, now) for node in sync.absent_in_sync_nodes(s)}
    unproven = tuple(node for node, proof in found.items() if proof is None)
    for node in unproven:
        if node in s.fencing.gone and start_grace.check_grace_over(s, node, now):
            proofs.log_missing_proof(s, node, now)
    if all(_may_drop_held_node(s, node, now) for node in unproven):
        _open_term_if_ready(s, tuple(proof for proof in found.values() if proof is not None), unproven)


def _open_term_if_ready(s: FencingScope, proven: tuple[Proven, ...], held: tuple[NodeId, ...]) -> None:
    idle = s.replica.opening != s.group.epoch and not s.replica.proposing
    if idle and witnesses.has_newest_ledger(s):
        for proof in proven:
            if s.replica.ledger.proof_about(proof.node) is None:
                proofs.log_proof(s, proof)
        replication.open_term(s, proven, held)


def _may_drop_held_node(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether a held node may go out of sync without a proof. It keeps its VMs, but can no longer be current."""
    held = holds.may_still_renew(s, node) and holds.is_held(s, node, now)
    return held and now >= schedule.stops_being_current_at(s, node, now)


def proof_about(s: FencingScope, node: NodeId, now: Instant) -> Proven | None:
    """Return the proof about a missing node, or None. No timeout counts while the node may still believe that it is current."""
    recorded = s.replica.ledger.proof_about(node)
    if recorded is None:
        return schedule.valid_proof(s, node, now, half=True)
    if kinds.KINDS[recorded.kind].needs_clock and now < schedule.stops_being_current_at(s, node, now):
        return None
    return recorded


def next_deadlines(s: FencingScope) -> list[Instant]:
    """Return when to log the lack of a quorum."""
    return [_peers_expected_by(s)] if s.quorum.without else []
