"""This module restores quorum that was lost in a configuration reload, if votequorum does not recover by itself.

At a reload, every node reads its own file and announces its expected votes, but only if the number has changed on that node.
Only such an announcement can lower the quorum threshold. While the nodes have different files, their announcements can race.
For example, all nodes can end up expecting 3 votes while quorum still needs 4. Later reloads do not correct this, because no
number changes. So this module sets the expected votes explicitly. It always uses the number that the local corosync expects
(design.md#recount). core/model/quorum checks for a majority of all votes.

After `recover --without`, the ledger says which nodes are a quorum. votequorum forgets a lowered number at every reload and
restart, so the daemon does not depend on it. It lowers the number only for corosync's other clients (safety rule 30).
"""

from collections.abc import Collection

from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.rows import Version
from corolistener.core.protocol.actions import TellExpected
from corolistener.core.protocol.events import QuorumChanged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

ARRIVES_MS = 1000
"""How long (ms) to wait before correcting the expected votes, because votequorum's own updates may still be in flight."""
WATCHED_MS = 50_000


def heard(s: MembershipScope, event: QuorumChanged, now: Instant) -> None:
    """Start to watch votequorum when quorum is lost but the ring stays the same."""
    recount = s.recount
    if event.quorate:
        recount.had, recount.until = event.ring, None
    elif event.ring != recount.had:
        recount.until = None
    elif recount.until is None:
        recount.until = Instant(now + WATCHED_MS)


def asks_too_much(quorum: Quorum, nodes: Collection[NodeId]) -> bool:
    """Return True if votequorum's quorum threshold is too high.

    The threshold is too high if it exceeds both a majority of the locally expected votes and a majority of the present votes.
    """
    return quorum.own > 0 and max(quorum.own, _there(quorum, nodes)) // 2 + 1 < quorum.needed


def _there(quorum: Quorum, nodes: Collection[NodeId]) -> int:
    return sum(quorum.votes.get(node, 0) for node in nodes) + quorum.device


def granted(s: MembershipScope) -> bool:
    """Return whether the ring may be quorate if it has the votes: by votequorum's report, or by an operator's recovery."""
    if missed_recovery(s):
        return False
    if not s.quorum.without:
        return s.quorum.said
    return s.quorum.quorate or (s.matched and s.pace.last_step >= _heard_at(s))


def missed_recovery(s: MembershipScope) -> bool:
    """Return whether this node has heard of a recovery that its ledger lacks. The member that has it may be gone again."""
    return Version() < s.replica.version and s.replica.version.recovery < s.group.recovery


def _heard_at(s: MembershipScope) -> Instant:
    """Return when a recovered node goes on after a boot. While it was off, another node may have been recovered without it.
    That node needs some seconds to join the ring."""
    known, timing = s.replica.ledger.known.get(s.me), s.config.timing
    booted = known is None or known.boot != s.config.boot
    return Instant(s.group.ring_since + timing.lease_ms + timing.grace_ms if booted else 0)


def _lowers(s: MembershipScope) -> bool:
    """Return whether this node must lower the expected votes. votequorum always adds those of a quorum device to them."""
    quorum = s.quorum
    helps = s.quorate and not quorum.said and _there(quorum, s.group.ring_nodes) > quorum.offered
    return helps and s.me == min(s.group.present, default=0)


def reconcile(s: MembershipScope, now: Instant) -> None:
    """Set the expected votes if votequorum does not correct itself. Retry if the change was refused or had no effect."""
    recount, quorum = s.recount, s.quorum
    if _lowers(s) and now >= recount.lower_at:
        recount.lower_at = Instant(now + ARRIVES_MS)
        s.out.do(TellExpected(s.out.ticket(), _there(quorum, s.group.ring_nodes), lowers=True))
    watched = recount.until is not None and now < recount.until and s.group.ring == quorum.ring
    if not watched or not asks_too_much(quorum, s.group.ring_nodes):
        recount.since = None
        return
    if recount.since is None:
        recount.since = now
    if now >= recount.since + ARRIVES_MS:
        recount.since = now
        s.out.note(NoteCode.RECOUNTED, expected=quorum.own, needed=quorum.needed)
        s.out.do(TellExpected(s.out.ticket(), quorum.own))


def deadline(s: MembershipScope) -> list[Instant]:
    """Return when the wait for votequorum to correct itself ends, and the deadlines of a recovered node."""
    at = [Instant(s.recount.since + ARRIVES_MS)] if s.recount.since is not None else []
    return [*at, _heard_at(s), s.recount.lower_at] if s.quorum.without else at
