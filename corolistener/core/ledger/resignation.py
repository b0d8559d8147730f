"""A leaving node hands its vote back while it can still commit, so that the rest goes on without it.

Safety rule 42, handing a vote back: If the members that stay could not commit without a leaving node, the master takes that
node out of sync while it can still commit. The farewell waits for that, at most for a lease.

The node announces in a Hello that it is leaving. If the members that stay could not commit without it, the master takes all
other nodes out of sync, in two changes. After the first, a commit needs a quorum both with and without these nodes, as while
a node is returning (core/ledger/sync). Once that is committed, every quorum of the former kind has a node that knows it, and
such a node confirms no lease without the members that stay. So the second change needs only those members, and no proof.

A member that cannot store the ledger does not count as staying. votequorum is not told, because it would count the other nodes
as quorate too. So corosync's other clients have no quorum. tests/models/leaving.pml checks both changes exhaustively for three
nodes.
"""

from corolistener.core.ledger import replication, state_disk, sync
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def announce_leave(s: LedgerScope, now: Instant) -> bool:
    """Announce that this node is leaving. Return True if its farewell need not wait any longer."""
    replica = s.replica
    if replica.resigns_until is None:
        if not _must_announce_leave(s):
            return True
        replica.resigns_until = Instant(now + s.config.timing.lease_ms)
    if s.me not in s.group.peers or not s.group.peers[s.me].leaving:
        s.out.hello = True  # again in each pass, because a view may form from an earlier Hello
    return _is_vote_handed_back(s) or len(s.group.present) < 2 or now >= replica.resigns_until


def _must_announce_leave(s: LedgerScope) -> bool:
    """Return whether the others must know of the leave. Every node announces it, because another may leave at the same time.

    With two_node, the next daemon of this boot would otherwise fence a node that has gone on alone.
    """
    if len(s.group.present) < 2:
        return False
    if not s.quorum.exclusive and sync.is_ledger_current(s):
        return True
    return s.quorate and (sync.can_half_be_quorate(s) or bool(s.replica.ledger.placements))


def _is_vote_handed_back(s: LedgerScope) -> bool:
    """Return whether the members know that this node is leaving, and need its vote no longer."""
    peer = s.group.peers.get(s.me)
    if peer is None or not peer.leaving or not s.group.settled or not sync.does_farewell_count(s, s.me):
        return False
    return not _must_stayers_go_on_alone(s) and (
        s.me not in sync.nodes_in_state(s.replica.ledger, sync.OUT) or _is_all_committed(s)
    )


def _is_all_committed(s: LedgerScope) -> bool:
    return s.replica.committed == s.replica.version.index


def _staying_voters(s: LedgerScope) -> frozenset[NodeId]:
    """Return the members with a vote that are neither leaving nor out of sync, and can store the ledger."""
    members = {node for node in s.group.present if not s.group.peers[node].leaving}.difference(state_disk.unwritable_members(s))
    return (sync.voting_nodes(s) - sync.nodes_in_state(s.replica.ledger, sync.OUT)) & members.union(s.group.pending)


def _must_stayers_go_on_alone(s: LedgerScope) -> bool:
    """Return whether the leaving members would leave too few behind, and it is worth that these go on alone.

    The other nodes then cannot go on without them. So less than half of the votes goes on alone only for the sake of a VM.
    """
    peers = s.group.peers
    if not any(peer.leaving for peer in peers.values()):
        return False
    staying = _staying_voters(s)
    half = sync.can_half_be_quorate(s) and all(whole.intersects_every_majority(staying) for whole in s.quorum.wholes)
    hosts = any(peers[node].inventory.instances for node in staying if node in peers)
    return (half or hosts) and not replication.can_commit(s, staying)


def next_sync_change(s: LedgerScope) -> Rows:
    """Return the master's next change of the nodes that are in sync. Each change waits for the commit of the last."""
    if not _must_stayers_go_on_alone(s):
        return sync.next_in_sync_change(s) or _rows_to_count_absent_nodes(s)
    if not _is_all_committed(s):
        return EMPTY
    ledger = s.replica.ledger
    staying = _staying_voters(s)
    undecided = sync.nodes_in_state(ledger, sync.RETURNING)
    if undecided & staying:
        return sync.bring_into_sync(s, undecided & staying)
    if others := sync.voting_nodes(s) - staying - sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING):
        return Rows(extras=tuple(sync.state_row(node, sync.RETURNING) for node in sorted(others)))
    return Rows(extras=tuple(sync.state_row(node, sync.OUT) for node in sorted(undecided)))


def _rows_to_count_absent_nodes(s: LedgerScope) -> Rows:
    """Return the change that makes absent nodes count again, once the members that stay are a majority without them.

    Otherwise such a node could not stand in for a member that dies. A node that an operator has named must return itself.
    """
    ledger = s.replica.ledger
    absent = sync.nodes_in_state(ledger, sync.OUT) - sync.nodes_named_in_recovery(ledger) - set(s.group.peers)
    if not absent or sync.can_half_be_quorate(s) or not _is_all_committed(s):
        return EMPTY
    if not all(whole.is_node_majority(_staying_voters(s)) for whole in s.quorum.wholes):
        return EMPTY
    return Rows(
        extras=tuple(sync.state_row(node, sync.RETURNING) for node in sorted(absent) if s.nodelist_entry(node) is not None)
    )


def propose_as_leaving_master(s: LedgerScope) -> None:
    """Propose `next_sync_change` on a master that is leaving itself, and so has stopped acting."""
    replica = s.replica
    if s.mode is not Mode.LEAVING or s.elected.master != s.me or s.role.farewell_at is not None:
        return
    if s.group.settled and not replica.proposing and _must_stayers_go_on_alone(s) and (rows := next_sync_change(s)):
        replication.propose_change(s, rows)


def log_nodes_taken_out(s: LedgerScope, rows: Rows) -> None:
    """Log the nodes that a change takes out of sync."""
    if without := [each.key for each in rows.extras if (each.kind, each.text) == (sync.KIND, sync.OUT)]:
        s.out.log(NoteCode.ALONE, without=",".join(without))
