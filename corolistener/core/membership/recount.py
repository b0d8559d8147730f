"""This module restores quorum that was lost in a configuration reload, if votequorum does not recover by itself.

At a reload, every node reads its own file and announces its expected votes, but only if the number has changed on that node.
Only such an announcement can lower the quorum threshold. While the nodes have different files, their announcements can race.
For example, all nodes can end up expecting 3 votes while quorum still needs 4. Later reloads do not correct this, because no
number changes. So this module sets the expected votes explicitly. It always uses the number that the local corosync expects.
core/model/quorum checks for a majority of all votes.

While nodes are out of sync, the ledger decides (core/membership/votes). votequorum forgets a lowered number at every reload and
restart, so the daemon does not depend on it. It lowers the number only for corosync's other clients (safety rule 30).

The correction is not part of the reload, because the threshold may be wrong only on another node, and administrators reload by
hand. Repeating it does no harm.
"""

from collections.abc import Collection

from corolistener.core.membership import votes
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model.quorum import Quorum
from corolistener.core.protocol.actions import CancelWaitForAll, TellExpected
from corolistener.core.protocol.events import QuorumChanged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

ARRIVES_MS = 1000
"""How long (ms) to wait before correcting the expected votes, because votequorum's own updates may still be in flight."""
WATCHED_MS = 50_000


def on_quorum_changed(s: MembershipScope, event: QuorumChanged, now: Instant) -> None:
    """Start to watch votequorum when quorum is lost but the ring stays the same."""
    recount = s.recount
    if event.quorate:
        recount.had = event.ring
        recount.until = None
    elif event.ring != recount.had:
        recount.until = None
    elif recount.until is None:
        recount.until = Instant(now + WATCHED_MS)


def is_threshold_too_high(quorum: Quorum, nodes: Collection[NodeId]) -> bool:
    """Return True if votequorum's quorum threshold is too high.

    The threshold is too high if it exceeds both a majority of the locally expected votes and a majority of the present votes.
    """
    return quorum.own > 0 and max(quorum.own, _votes_present(quorum, nodes)) // 2 + 1 < quorum.needed


def _votes_present(quorum: Quorum, nodes: Collection[NodeId]) -> int:
    return sum(quorum.votes.get(node, 0) for node in nodes) + quorum.device


def _pass_ledger_quorum_to_corosync(s: MembershipScope, now: Instant) -> None:
    """Give corosync's other clients the quorum that the ledger gives, if no other ring can be quorate for them.

    votequorum always adds the votes of a quorum device to the expected votes. two_node implies wait_for_all.
    """
    quorum = s.quorum
    there = _votes_present(s.quorum, s.group.ring_nodes)
    if not s.quorate or quorum.said or s.me != min(s.group.present, default=0) or now < s.recount.lower_at:
        return
    if s.replica.overruled and there > quorum.offered:
        s.out.emit(TellExpected(s.out.new_ticket(), there, lowers=True))
    elif quorum.without and not quorum.exclusive:
        s.out.emit(CancelWaitForAll(s.out.new_ticket()))
    else:
        return
    s.recount.lower_at = Instant(now + ARRIVES_MS)


def correct_expected_votes(s: MembershipScope, now: Instant) -> None:
    """Set the expected votes if votequorum does not correct itself. Retry if the change was refused or had no effect."""
    recount = s.recount
    quorum = s.quorum
    _pass_ledger_quorum_to_corosync(s, now)
    watched = recount.until is not None and now < recount.until and s.group.ring == quorum.ring
    if not watched or not is_threshold_too_high(quorum, s.group.ring_nodes):
        recount.since = None
        return
    if recount.since is None:
        recount.since = now
    if now >= recount.since + ARRIVES_MS:
        recount.since = now
        s.out.log(NoteCode.RECOUNTED, expected=quorum.own, needed=quorum.needed)
        s.out.emit(TellExpected(s.out.new_ticket(), quorum.own))


def next_deadlines(s: MembershipScope) -> list[Instant]:
    """Return when the wait for votequorum to correct itself ends, and the deadlines while nodes are out of sync."""
    at = [Instant(s.recount.since + ARRIVES_MS)] if s.recount.since is not None else []
    return [*at, votes.listening_ends_at(s), s.recount.lower_at] if s.quorum.without else at
