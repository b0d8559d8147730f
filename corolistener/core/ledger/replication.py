"""Replicates the ledger: opens terms, applies changes, writes them to disk, and computes the committed index.

- The member with the newest version opens a term (`Term`), and all members continue from that version.
- Only the master changes the ledger. Each change names the version that it applies to, so a stale change has no effect.
- A change is committed when members with a majority of all votes (core/model/quorum) have it on disk, as reported by their
  heartbeats in this ring. A committed change cannot be lost: every later majority includes one of these members, and the newest
  version wins. If nodes are out of sync, the others are enough (core/ledger/sync).

If versions differ, the member that opens a term sends the whole ledger. So an uncommitted change is afterwards on all members
or on none. The master waits until a majority has stored the start of the term. Otherwise two terms could have the same number,
and a later majority could mistake older content for the newest.

The ledger has one version, so equal versions mean equal content. With a version per row, heartbeats would carry sets, deletions
would need tombstones, and a failure could separate a placement from its proof.
"""

from collections.abc import Collection
from dataclasses import replace

from corolistener.core.ledger import abstention, forced_recovery, persistence, sync, wishes, witnesses
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership.facts import CorosyncGone, MessagesLost, RingLeft, ViewFormed, VotesChanged
from corolistener.core.model.config import ProofKind
from corolistener.core.model.rows import EMPTY, Known, Proven, Rows, Version, is_same_term
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import LedgerRecalled
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Append, Term
from corolistener.ids import Instant, NodeId, VmName

NOTHING = Version()


def on_ledger_recalled(s: LedgerScope, event: LedgerRecalled) -> None:
    """Initialize the replica at startup with the ledger that was read from the disk."""
    s.replica.ledger.apply_rows(event.rows)
    s.replica.sure = frozenset(s.replica.ledger.known)
    s.replica.unshelved.update(s.replica.ledger.placements)
    s.replica.version = s.replica.stored = event.version
    s.replica.blank = event.version == Version()
    s.replica.heard = dict(event.heard)
    s.replica.doubt = event.doubt
    s.replica.removed_from = s.local_file.file if event.removed else None
    s.replica.abstention.binds = s.replica.abstention.noted = event.abstains
    sync.refresh_out_of_sync_nodes(s)
    if event.doubt:
        s.out.log(NoteCode.LEDGER_WENT_BACK, node=s.me, why=event.doubt)


def votes_for_majority(s: LedgerScope) -> int:
    """Return the votes that form a majority, 0 if unknown. A quorum device does not count, because it has no disk."""
    device = max(s.quorum.device, s.quorum.offered)
    return (s.quorum.expected - device) // 2 + 1 if s.quorum.expected else 0


def can_commit(s: LedgerScope, nodes: Collection[NodeId]) -> bool:
    """Return True if these nodes can commit, and so overlap with all other nodes that can: they have a majority of all votes,
    or include all nodes that are in sync."""
    sets = sync.joint_voter_sets(s)
    return (
        all(each and (each.issubset(nodes) or _has_majority(s, each.intersection(nodes))) for each in sets)
        if sets
        else _has_majority(s, nodes)
    )


def _has_majority(s: LedgerScope, nodes: Collection[NodeId]) -> bool:
    votes = sum(s.quorum.votes.get(node, 0) for node in nodes)
    return 0 < votes_for_majority(s) <= votes and all(whole.is_node_majority(nodes) for whole in s.quorum.wholes)


def intersects_every_quorum(s: LedgerScope, nodes: Collection[NodeId]) -> bool:
    """Return True if no commit is possible without one of `nodes`. Every committed change is then on the disk of at least one
    of them. If the total number of votes is even, exactly half of the votes is enough."""
    if sets := sync.joint_voter_sets(s):
        return all(not each.isdisjoint(nodes) and not _has_majority(s, each.difference(nodes)) for each in sets)
    device = max(s.quorum.device, s.quorum.offered)
    others = s.quorum.expected - device - sum(s.quorum.votes.get(node, 0) for node in nodes)
    return others < votes_for_majority(s) and all(whole.intersects_every_majority(nodes) for whole in s.quorum.wholes)


def is_quorate_but_cannot_commit(s: LedgerScope) -> bool:
    """Return True if the members have a quorum, but are too few to commit. A term may still be open."""
    if not sync.can_half_be_quorate(s) or not s.quorate or not s.group.settled or s.me not in s.group.peers:
        return False
    return not can_commit(s, {*s.group.present, *s.group.pending})


def committed_index(s: LedgerScope) -> int:
    """Return the committed index in this term; -1 if the start of the term is not committed yet."""
    return s.replica.committed


def advance_committed_index(s: LedgerScope) -> None:
    """Update the committed index after acknowledgements or votes have changed."""
    replica = s.replica
    if not replica.open:
        return
    version = replica.version
    # acknowledgements up to this index cannot advance the committed index
    least = replica.committed
    acks = [(ack.index, n) for n, ack in replica.acks.items() if ack.index > least and is_same_term(ack, version)]
    if not acks or not can_commit(s, {node for _, node in acks}):
        return
    on_disk = set[NodeId]()
    for index, node in sorted(acks, reverse=True):
        on_disk.add(node)
        if can_commit(s, on_disk):
            replica.committed = index
            if index == version.index:
                replica.sure = frozenset(replica.ledger.known)
            return


def on_ring_left(s: LedgerScope, fact: RingLeft, now: Instant) -> None:
    """Close the replica. A member opens the next term when a view is formed."""
    s.replica.close()


def on_view_formed(s: LedgerScope, fact: ViewFormed, now: Instant) -> None:
    """Close the replica, because the new view can have a different master even if the ring is unchanged."""
    s.replica.close()


def on_corosync_gone(s: LedgerScope, fact: CorosyncGone, now: Instant) -> None:
    """Close the replica, and forget the messages in flight."""
    s.replica.close()
    s.definitions.requeue_in_flight()


def on_messages_lost(s: LedgerScope, fact: MessagesLost, now: Instant) -> None:
    """Allow a lost `Term` or `Append` to be sent again, and send lost definitions again."""
    s.replica.opening = None
    s.replica.proposing = False
    s.definitions.requeue_in_flight()


def on_votes_changed(s: LedgerScope, fact: VotesChanged, now: Instant) -> None:
    """Recompute the committed index, because changed votes can change which nodes form a majority."""
    advance_committed_index(s)


def is_committed(s: LedgerScope, name: VmName, upto: int) -> bool:
    """Return True if this VM's row is committed. `upto`: the committed index in this term."""
    return upto >= s.replica.changed.get(name, 0)


def is_stored(s: LedgerScope, index: int) -> bool:
    """Return True if this node's own disk has the current term of the ledger up to `index`."""
    return is_same_term(s.replica.stored, s.replica.version) and s.replica.stored.index >= index


# -- delivered messages


def is_new_acknowledgement(s: LedgerScope, sender: NodeId, stored: Version) -> bool:
    return stored > s.replica.acks.get(sender, NOTHING)


def on_heartbeat_delivered(s: LedgerScope, sender: NodeId, stored: Version) -> None:
    if is_new_acknowledgement(s, sender, stored):
        s.replica.acks[sender] = stored
        if sender != s.me and stored > s.replica.heard.get(sender, NOTHING):
            s.replica.heard[sender] = stored
        advance_committed_index(s)


def on_term_delivered(s: LedgerScope, sender: NodeId, message: Term) -> None:
    """Open a new term: all members of this view continue from the version that the message names.

    Proofs that a node runs nothing are removed for all present members. The boot ids and timeouts in their Hellos become rows
    of the ledger. The nodes about which the message has a proof are taken out of sync.
    """
    replica = s.replica
    if sender == s.me:
        replica.opening = None
    if message.line != s.group.epoch or not s.group.settled or s.me not in s.group.peers:
        return
    if replica.open and not message.proven and set(message.abstaining) <= set(s.group.present):
        return
    if not message.whole and replica.version != message.base:
        s.out.hello = True  # the next Hello reports this node's version
        return
    order = forced_recovery.pop_order_for_term(s, message)
    if replica.open:  # the missing nodes have left the view, but not the ring
        replica.close()
    base = message.base
    seq = forced_recovery.next_term_seq(s, message.base, order)
    replica.version = Version(seq, base.term + 1 if base.seq == seq else 0, 0, message.opener)
    if message.whole:
        replica.apply_rows(message.rows, whole=True)
    replica.sure = frozenset(replica.ledger.known)
    present = _check_proofs_about_members(s)
    rows = Rows(
        known=_new_node_announcements(s),
        proven=message.proven,
        voided=present,
        extras=forced_recovery.log_and_build_sync_rows(s, message, order),
    )
    replica.apply_rows(_with_cluster_owner(s, rows, message.opener))
    replica.apply_rows(abstention.take_out_of_sync(s, message.abstaining))
    replica.apply_rows(wishes.renewals_for_new_term(s, base))
    sync.refresh_out_of_sync_nodes(s)
    if replica.doubt:
        replica.doubt = ""
        replica.whole = True
        replica.removed_from = None
        replica.clear_write_queue()
        replica.queue_for_writing(replica.ledger.all_rows())
    replica.open = True
    s.out.told.pop("ledger-waits", None)
    advance_committed_index(s)
    owner = replica.ledger.cluster
    owned = replica.ledger.owned
    s.group.on_ledger_opened(replica.version, owner, owned)
    s.out.log(NoteCode.LEDGER, version=replica.version, vms=len(replica.ledger.placements))


def _check_proofs_about_members(s: LedgerScope) -> tuple[NodeId, ...]:
    """Return the members about which the ledger still has a proof. Log each proof that the member's return refutes."""
    present = tuple(node for node in s.group.present if node in s.replica.ledger.proofs)
    for node in present:
        proof = s.replica.ledger.proofs[node]
        if proof.kind in (ProofKind.AGENT, ProofKind.OPERATOR) and proof.boot == s.group.peers[proof.node].boot:
            # The member was reported as switched off, but has not rebooted. Its VMs may have run on two nodes at once.
            s.out.log(NoteCode.PROOF_REFUTED, node=proof.node, proof=proof.kind.value, by=proof.by)
    return present


def _with_cluster_owner(s: LedgerScope, rows: Rows, opener: str) -> Rows:
    """Return the rows with the ledger's owner. A new ledger is named after the daemon that opens its first term.

    A ledger that protocol level 1 has stored has no owner. It gets the owner that the other members know. Otherwise
    members of one cluster would become strangers to each other (core/ledger/witnesses).
    """
    ledger = s.replica.ledger
    if ledger.cluster:
        return replace(rows, cluster=ledger.cluster, owned=ledger.owned)
    peers = (s.group.peers[node] for node in s.group.present)
    known = ((peer.owned, peer.owner) for peer in peers if peer.owner and not peer.doubt)
    owned, owner = max(known, default=(False, opener))
    return replace(rows, cluster=owner, owned=owned)


def _new_node_announcements(s: LedgerScope) -> tuple[Known, ...]:
    """Return the node announcements (boot id and timeouts) from this view's Hellos that are not in the ledger yet."""
    found = []
    for node in s.group.present:
        known = s.group.peers[node].known
        if known is not None and s.replica.ledger.known.get(node) != known:
            found.append(known)
    return tuple(found)


def on_append_delivered(s: LedgerScope, sender: NodeId, message: Append) -> bool:
    """Apply a ledger change from the master. Return False if it is ignored because an earlier message made it stale."""
    replica = s.replica
    if sender == s.me:
        replica.proposing = False
    if sender != s.elected.master or not replica.open or message.at != replica.version:
        return False
    replica.version = replace(replica.version, index=replica.version.index + 1)
    for vm in (each.vm for each in message.rows.placed if each.vm.definition):
        row = replica.ledger.placements.get(vm.name)
        if row is None or row.vm.definition != vm.definition:
            replica.new_texts.add((vm.name, vm.definition))
    replica.apply_rows(message.rows)
    if message.rows.extras:
        sync.refresh_out_of_sync_nodes(s)
    if message.rows.owned:
        s.group.on_ledger_owned()
    _track_changed_vms(s, message.rows)
    return True


def _track_changed_vms(s: LedgerScope, rows: Rows) -> None:
    """Record the ledger index at which each VM changed."""
    for name in (*rows.forgotten, *(each.vm.name for each in rows.placed)):
        s.replica.changed[name] = s.replica.version.index


# -- sending


def propose_change(s: LedgerScope, rows: Rows) -> None:
    """Send the master's next ledger change. Only one change is in flight at a time.

    The first change also makes the ledger's owner (the cluster id) final. This is safe because the master sends changes only
    after the term is committed. So every later majority includes a node that has stored that term and the ledger's owner.
    """
    s.replica.proposing = True
    if not s.replica.ledger.owned:
        rows = replace(rows, cluster=s.replica.ledger.cluster, owned=True)
    s.out.emit(Multicast(Append(s.replica.version, rows)))


def may_propose(s: LedgerScope) -> bool:
    """Return True if this node is the acting master and may send a ledger change now.

    The start of the term must be committed first. Every later majority then knows this term, and opens a term with a higher
    number.
    """
    return s.role.acting and s.group.settled and not s.replica.proposing and committed_index(s) >= 0


def maintain_replica(s: LedgerScope, now: Instant) -> None:
    """Maintain the replica: open a term if necessary, exchange VM definitions, and write pending changes to disk."""
    sync.update_unproven_flag(s, now)
    abstention.update_abstention(s, can_commit, intersects_every_quorum, now)
    _open_term_if_due(s, now)
    _exchange_definitions(s, now)
    persistence.start_write_if_due(s, now)


def _exchange_definitions(s: LedgerScope, now: Instant) -> None:
    """Send VM definitions to the members, and request the missing definitions that ledger rows refer to."""
    definitions = s.definitions
    rows = s.replica.ledger.placements
    if not s.group.settled:
        return
    definitions.send_and_retry_writes(now, s.out)
    if s.replica.unshelved:
        named = [rows[name].vm for name in s.replica.unshelved if name in rows]
        definitions.track_missing((vm.name, vm.definition) for vm in named if vm.definition)
        s.replica.unshelved.clear()
    _request_definitions(s, now)


def _request_definitions(s: LedgerScope, now: Instant) -> None:
    definitions = s.definitions
    rows = s.replica.ledger.placements
    if definitions.missing and now >= definitions.ask_at:
        missing = [(rows[name], key) for name, key in definitions.missing if name in rows]
        wanted = {(row.vm.name, key): row.node for row, key in missing if row.vm.definition == key}
        # A node that only catches up has its answer in milliseconds. The rows of a closed ledger are not new to this node.
        if definitions.asking or not s.replica.open:
            definitions.set_reported_missing({name for name, _ in wanted})
        definitions.request_missing(wanted, s.group.present, s.me, now, s.out)
    if not definitions.missing:
        definitions.requested = ()
        definitions.asking = False


def _open_term_if_due(s: LedgerScope, now: Instant) -> None:
    replica = s.replica
    group = s.group
    if replica.open or replica.opening == group.epoch or not group.settled or s.me not in group.peers:
        return
    if (
        not s.quorate
        or not (s.lease.is_valid(now) or forced_recovery.has_survivor_missed_recovery(s))
        or is_quorate_but_cannot_commit(s)
    ):
        return
    if why := witnesses.why_ledger_must_stay_closed(s, can_commit, intersects_every_quorum):
        if s.me == min(group.present):
            s.log_if_changed("ledger-waits", NoteCode.LEDGER_WAITS, why=why)
        return
    versions = witnesses.member_versions(s)
    newest = max(versions.values())
    if s.me == min(node for node, version in versions.items() if version == newest):
        open_term(s)


def open_term(s: LedgerScope, proven: tuple[Proven, ...] = (), held: tuple[NodeId, ...] = ()) -> None:
    """Send the `Term`. This node must have the newest ledger.

    The term takes out of sync the nodes about which `proven` has a proof, and the `held` nodes.
    """
    replica = s.replica
    whole = _member_ledgers_differ(s, witnesses.member_versions(s))
    replica.opening = s.group.epoch
    rows = _with_cluster_owner(s, replica.ledger.all_rows(), s.config.incarnation) if whole else EMPTY
    abstaining = held or abstention.members_to_take_out(s, can_commit, intersects_every_quorum)
    s.out.emit(Multicast(Term(s.group.epoch, replica.version, s.config.incarnation, rows, whole, proven, abstaining)))


def _member_ledgers_differ(s: LedgerScope, versions: dict[NodeId, Version]) -> bool:
    """Return True if the members' ledgers differ. If level 1 has written one, it lacks the owner and fields of rows."""
    peers = s.group.peers
    owners = {peers[node].owner for node in versions if versions[node] != NOTHING}
    return len(set(versions.values())) > 1 or len(owners) > 1


def next_deadlines(s: LedgerScope) -> list[Instant | None]:
    replica = s.replica
    return [(replica.texts_until or replica.retry_at) if replica.behind else None, replica.resigns_until]
