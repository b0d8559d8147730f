"""The times that views may count down to. No decision reads them.

Each is an upper limit that holds unless a further fault comes: a fence agent or an answer on the heartbeat disk may give a
proof sooner. None means that this node knows no limit. An agent gives none, because it may hang or fail.
"""

from corolistener.core.fencing import holds, schedule, side, start_grace, surviving_half
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, sync
from corolistener.core.membership import verdict
from corolistener.core.membership.verdict import Wait, Waits
from corolistener.ids import Instant, NodeId


def wait_ends_by(s: FencingScope, waits: Waits, now: Instant) -> Instant | None:
    """Return the limit of a verdict's wait. A ring may change again, and a ballot may be outbid or lost."""
    if waits.why is Wait.LISTENING:
        return waits.until
    if waits.why is not Wait.PROOF:
        return None
    limits = [proof_expected_by(s, node, now) for node in waits.nodes]
    return None if None in limits else max(filter(None, limits))


def proof_expected_by(s: FencingScope, node: NodeId, now: Instant) -> Instant | None:
    """Return by when the master has a proof about a lost node. A half records the proofs about all missing nodes at once."""
    nodes = {node}
    if replication.is_quorate_but_cannot_commit(s):
        nodes.update(each for each in sync.absent_in_sync_nodes(s) if surviving_half.proof_about(s, each, now) is None)
    limits = [_timeout_ends_by(s, each, now) for each in nodes]
    return None if None in limits else max(filter(None, limits))


def _timeout_ends_by(s: FencingScope, node: NodeId, now: Instant) -> Instant | None:
    if not _do_master_timeouts_run(s, node, now) or holds.may_still_renew(s, node) or not _can_master_record_proofs(s, now):
        return None
    proof_at = schedule.proof_at(s, node, now, half=start_grace.are_members_a_half(s))
    if proof_at is None or proof_at <= now:
        return None
    return max(proof_at, grace_ends_by(s, node, now) or proof_at)


def grace_ends_by(s: FencingScope, node: NodeId, now: Instant) -> Instant | None:
    """Return by when the grace period of a lost node ends; None also if it has none."""
    if not _do_master_timeouts_run(s, node, now) or not (left_ms := start_grace.remaining_ms(s, node, now)):
        return None
    ends_at = Instant(now + left_ms)
    awaited = s.fencing.awaited.get(node)
    if awaited is not None and awaited.alive:
        return max(ends_at, start_grace.latest_grace_end(s, awaited))
    return ends_at


def _do_master_timeouts_run(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether the master's timeouts about a node run, and began no later than this node's."""
    master = s.elected.master
    if master is None or node not in s.fencing.gone or not (s.quorate and s.group.settled and s.lease.is_valid(now)):
        return False
    if start_grace.is_spared_while_link_dead(s, node):
        return False
    return master == s.me or _has_master_same_timeouts(s, master, node)


def _has_master_same_timeouts(s: FencingScope, master: NodeId, node: NodeId) -> bool:
    if master not in s.group.peers or start_grace.are_members_a_half(s):
        return False  # only the master of a half knows for how long it doubts its own link
    differing = set(s.group.peers[master].relied_on) ^ set(s.config.relied_on)
    if any(setting.startswith("fencing.") for setting, _ in differing):
        return False
    return s.fencing.watches_since.get(master, 0) <= s.fencing.gone[node]


def _can_master_record_proofs(s: FencingScope, now: Instant) -> bool:
    if replication.is_quorate_but_cannot_commit(s):
        return surviving_half.is_leading_half(s, now)
    if verdict.judge_ledger(side.member_facts(s)) != verdict.ACTS:
        return False
    return replication.committed_index(s) >= 0 and s.replica.ledger.panic is None
