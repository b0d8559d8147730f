"""A leaving node hands its vote back while it can still commit, so that the rest goes on without it (safety rule 42).

The node announces in a Hello that it is leaving. If the members that stay could not commit without it, the master takes all
other nodes out of sync, in two changes. After the first, a commit needs a quorum both with and without these nodes, as while
a node is returning (core/ledger/sync). Once that is committed, every quorum of the former kind has a node that knows it, and
such a node confirms no lease without the members that stay. So the second change needs only those members, and no proof.
"""

from corolistener.core.ledger import replication, state_disk, sync
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def resign(s: LedgerScope, now: Instant) -> bool:
    """Announce that this node is leaving. Return True if its farewell need not wait any longer."""
    replica = s.replica
    if replica.resigns_until is None:
        if not _matters(s):
            return True
        replica.resigns_until = Instant(now + s.config.timing.lease_ms)
    if s.me not in s.group.peers or not s.group.peers[s.me].leaving:
        s.out.hello = True  # again in each pass, because a view may form from an earlier Hello
    return _released(s) or len(s.group.present) < 2 or now >= replica.resigns_until


def _matters(s: LedgerScope) -> bool:
    """Return whether the others must know of the leave. Every node announces it, because another may leave at the same time.

    With two_node, the next daemon of this boot would otherwise fence a node that has gone on alone.
    """
    if len(s.group.present) < 2:
        return False
    if not s.quorum.exclusive and sync.current(s):
        return True
    return s.quorate and (sync.halves(s) or bool(s.replica.ledger.placements))


def _released(s: LedgerScope) -> bool:
    """Return whether the members know that this node is leaving, and need its vote no longer."""
    peer = s.group.peers.get(s.me)
    if peer is None or not peer.leaving or not s.group.settled or not sync.farewell_counts(s, s.me):
        return False
    return not _strands(s) and (s.me not in sync.marked(s.replica.ledger, sync.OUT) or _all_committed(s))


def _all_committed(s: LedgerScope) -> bool:
    return s.replica.committed == s.replica.version.index


def _staying(s: LedgerScope) -> frozenset[NodeId]:
    """Return the members with a vote that are neither leaving nor out of sync, and can store the ledger."""
    members = {node for node in s.group.present if not s.group.peers[node].leaving}.difference(state_disk.unwritable(s))
    return (sync.voting(s) - sync.marked(s.replica.ledger, sync.OUT)) & members.union(s.group.pending)


def _strands(s: LedgerScope) -> bool:
    """Return whether the leaving members would leave too few behind, and it is worth that these go on alone.

    The other nodes then cannot go on without them. So less than half of the votes goes on alone only for the sake of a VM.
    """
    peers = s.group.peers
    if not any(peer.leaving for peer in peers.values()):
        return False
    staying = _staying(s)
    half = sync.halves(s) and all(whole.met(staying) for whole in s.quorum.wholes)
    hosts = any(peers[node].inventory.instances for node in staying if node in peers)
    return (half or hosts) and not replication.enough(s, staying)


def next_rows(s: LedgerScope) -> Rows:
    """Return the master's next change of the nodes that are in sync. Each change waits for the commit of the last."""
    if not _strands(s):
        return sync.next_rows(s) or _votes_returned(s)
    if not _all_committed(s):
        return EMPTY
    ledger, staying = s.replica.ledger, _staying(s)
    undecided = sync.marked(ledger, sync.RETURNING)
    if undecided & staying:
        return sync.brought_in(s, undecided & staying)
    if others := sync.voting(s) - staying - sync.marked(ledger, sync.OUT, sync.RETURNING):
        return Rows(extras=tuple(sync.row(node, sync.RETURNING) for node in sorted(others)))
    return Rows(extras=tuple(sync.row(node, sync.OUT) for node in sorted(undecided)))


def _votes_returned(s: LedgerScope) -> Rows:
    """Return the change that makes absent nodes count again, once the members that stay are a majority without them.

    Otherwise such a node could not stand in for a member that dies. A node that an operator has named must return itself.
    """
    ledger = s.replica.ledger
    absent = sync.marked(ledger, sync.OUT) - sync.named(ledger) - set(s.group.peers)
    if not absent or sync.halves(s) or not _all_committed(s):
        return EMPTY
    if not all(whole.kept(_staying(s)) for whole in s.quorum.wholes):
        return EMPTY
    return Rows(extras=tuple(sync.row(node, sync.RETURNING) for node in sorted(absent) if s.entry(node) is not None))


def proceed(s: LedgerScope) -> None:
    """Propose these changes on a master that is leaving itself, and so has stopped acting."""
    replica = s.replica
    if s.mode is not Mode.LEAVING or s.elected.master != s.me or s.role.farewell_at is not None:
        return
    if s.group.settled and not replica.proposing and _strands(s) and (rows := next_rows(s)):
        replication.propose(s, rows)


def appended(s: LedgerScope, rows: Rows) -> None:
    """Log the nodes that a change takes out of sync."""
    if without := [each.key for each in rows.extras if (each.kind, each.text) == (sync.KIND, sync.OUT)]:
        s.out.note(NoteCode.ALONE, without=",".join(without))
