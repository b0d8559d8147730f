"""Updates the view when the ring, the group, quorum or a peer changes. Notifies the other packages of the results."""

from collections.abc import Collection, Mapping
from dataclasses import replace

from corolistener.core.membership import admission, cluster_identity, old_daemons, verdict, votes
from corolistener.core.membership.facts import (
    CorosyncGone,
    Facts,
    HelloDue,
    LeaseExpired,
    NodeLeft,
    NodesLost,
    PrimaryViewJoined,
    QuorumLost,
    RestartAnnounced,
    RingLeft,
    ServiceReleased,
    ViewFormed,
    VotesChanged,
)
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.quorum import build_voter_lists
from corolistener.core.model.rows import Version
from corolistener.core.model.view import NO_RING, Epoch
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import Departure, GroupChanged, QuorumChanged, RingChanged, VotesCounted
from corolistener.core.protocol.log_codes import LeaseLost, NodeLost, NoteCode
from corolistener.core.protocol.messages import Absent, Heartbeat, Hello, Released, Verdict
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Instant, NodeId


def on_ring_changed(s: MembershipScope, event: RingChanged, now: Instant) -> Facts:
    s.out.log(NoteCode.RING, ring=event.ring, nodes=",".join(map(str, event.nodes)))
    if s.group.ring == NO_RING:
        s.connectivity.out = False  # corosync runs again, even if this daemon did not start it
    alive = set(s.group.peers)
    pending = dict(s.group.pending)
    yield from report_lost_nodes(s, s.group.apply_ring_change(event, now), alive, pending)
    yield RingLeft()
    s.lease.on_new_ring(now)


def on_group_changed(s: MembershipScope, event: GroupChanged, now: Instant) -> Facts:
    for node, why in event.left:
        if (node in s.group.peers or node in s.group.refused) and node != s.me and why is not Departure.NODEDOWN:
            s.out.log(NoteCode.PENDING, node=node, reason=why.value, wait_ms=s.config.timing.restart_ms)
            if why is Departure.LEAVE:
                yield RestartAnnounced(node)
    alive = set(s.group.peers)
    pending = dict(s.group.pending)
    yield from report_lost_nodes(s, s.group.apply_group_change(event, now), alive, pending)


def report_lost_nodes(
    s: MembershipScope,
    nodes: tuple[NodeId, ...],
    alive: Collection[NodeId] = (),
    pending: Mapping[NodeId, Instant] | None = None,
) -> Facts:
    """Report nodes that left the view without a graceful leave. `NodesLost` describes `alive` and `pending`.

    Nodes in `pending` may return soon. They may only be restarting corosync, which stops the daemon first. If the rest of the
    view has no quorum, this node ends its lease at once instead of letting the lease expire.
    """
    for node in nodes:
        if node != s.me:
            master = node == s.elected.master
            s.out.log(NoteCode.LEFT, NodeLost(node, master), node=node, master=master)
    if not nodes:
        return
    yield NodesLost(nodes, frozenset(alive), pending or {})
    rest = {*s.group.present, *s.group.pending}
    if s.quorum.needed and not s.quorum.is_reached_by(rest) and not _may_win_arbiter_vote(s, rest):
        yield from end_lease(s, Reason.QUORUM_LOST)


def on_quorum_changed(s: MembershipScope, event: QuorumChanged) -> Facts:
    s.quorum.ring = event.ring
    s.quorum.said = event.quorate
    if not event.quorate and not s.quorum.quorate and not _may_win_arbiter_vote(s, s.group.ring_nodes):
        yield from end_lease(s, Reason.QUORUM_LOST)
        yield QuorumLost(had=False)


def _may_win_arbiter_vote(s: MembershipScope, nodes: Collection[NodeId]) -> bool:
    """Return whether the arbiter may yet vote for these nodes. The lease then runs on, but nothing renews it meanwhile."""
    if not s.arbitrated or s.arbiter.refusal or (s.lease.ends is None and s.mode is not Mode.ADOPTING):
        return False
    return all(whole.intersects_every_majority(nodes) for whole in s.quorum.wholes)


def update_quorum(s: MembershipScope) -> Facts:
    """Decide whether this node is quorate. corosync's report of quorum is accepted only if the ring has a majority of all votes
    (core/model/quorum), and if this corosync belongs to the cluster in corosync.conf (core/membership/cluster_identity)."""
    quorum = s.quorum
    yield from _update_voter_lists(s)
    _apply_arbiter_decision(s)
    if why := cluster_identity.describe_mismatch(s):
        s.log_if_changed("foreign", NoteCode.FOREIGN_COROSYNC, why=why)
    else:
        s.out.told.pop("foreign", None)
    was, quorum.quorate = quorum.quorate, not why and _decide_quorate(s)
    if quorum.said and not quorum.deciding and not quorum.without and not votes.may_have_majority(s):
        here = [f"{whole.votes_of(s.group.ring_nodes)} of {whole.total_votes}" for whole in quorum.wholes]
        s.log_if_changed("claim", NoteCode.SMALLER_CLAIM, ring=s.group.ring, needed=quorum.needed, votes=" and ".join(here))
    else:
        s.out.told.pop("claim", None)
    if quorum.quorate != was:
        s.out.log(NoteCode.QUORUM_GAINED if quorum.quorate else NoteCode.QUORUM_LOST, ring=quorum.ring)
        if was:
            yield from end_lease(s, Reason.QUORUM_LOST)
            yield QuorumLost(had=True)
        elif quorum.without:
            s.group.restart_member_timeouts(s.pace.last_step)  # the members have sent no heartbeats (`may_send_heartbeats`)


def _decide_quorate(s: MembershipScope) -> bool:
    """Return whether the ring is quorate. While the arbiter decides, the former answer stays."""
    quorum = s.quorum
    now = s.pace.last_step
    if verdict.judge_quorum(votes.gather_facts(s, now), now) == verdict.ACTS:
        return True
    quorum.deciding = not s.replica.overruled and _may_win_arbiter_vote(s, s.group.ring_nodes)
    return quorum.deciding and quorum.quorate


def _apply_arbiter_decision(s: MembershipScope) -> None:
    """Take over the arbiter's decision. Until the end of `update_quorum`, `matched` says only whether corosync has reported."""
    left_out = s.arbiter.won if s.arbitrated else None
    s.lease.stirred = s.lease.stirred or left_out != s.quorum.left_out
    s.quorum.left_out = left_out
    s.quorum.deciding = False


def _update_voter_lists(s: MembershipScope) -> Facts:
    """Recompute the node lists in which a quorum needs a majority (`Quorum.wholes`)."""
    quorum = s.quorum
    quorum.without = _out_of_sync_sets(s)
    before = quorum.wholes
    lists = (s.in_force.nodes, s.local_file.cluster.nodes)
    known = (frozenset(s.replica.ledger.known), s.replica.sure)
    quorum.wholes = build_voter_lists(lists, known, quorum.votes, max(quorum.offered, s.local_file.cluster.device))
    quorum.exclusive = not quorum.two_node or len(frozenset[NodeId]().union(*(whole.nodes for whole in quorum.wholes))) > 2
    if quorum.wholes != before:
        yield VotesChanged()


def _out_of_sync_sets(s: MembershipScope) -> tuple[frozenset[NodeId], ...]:
    """Return the nodes that are not in sync, by the newest trusted ledger in the view. An abstaining node may be one."""
    version, without = (Version(), ()) if s.replica.doubt else (s.replica.version, s.replica.without)
    for peer in s.group.peers.values():
        if not peer.doubt and peer.ledger > version:
            version = peer.ledger
            without = tuple(map(frozenset, peer.without))
    return without or ((frozenset({s.me}),) if s.replica.abstains else ())


def on_votes_counted(s: MembershipScope, event: VotesCounted) -> Facts:
    s.quorum.needed = event.quorum
    s.quorum.device = event.device
    s.quorum.expected = event.expected
    s.quorum.votes = dict(event.votes)
    s.quorum.two_node = event.two_node
    s.quorum.offered = event.offered
    s.quorum.own = event.own
    s.quorum.unserved = event.unserved
    s.quorum.counted_in = s.quorum.ring
    s.lease.stirred = True
    yield from _update_voter_lists(s)
    yield VotesChanged()


def on_corosync_lost(s: MembershipScope, now: Instant) -> Facts:
    """End the lease at once, because quorum is unknown without corosync."""
    s.out.log(NoteCode.COROSYNC_LOST)
    yield from end_lease(s, Reason.COROSYNC_LOST)
    yield CorosyncGone()
    s.group.on_corosync_lost()
    s.quorum.quorate = s.quorum.said = False
    s.standing.primary_joined = False
    s.lease.on_new_ring(now)


def end_lease(s: MembershipScope, reason: Reason) -> Facts:
    """End this node's right to act. The node can get a new lease only after a new view was formed."""
    s.standing.held_resources = s.standing.held_resources or s.role.acting or not s.duties.nothing_held
    s.standing.volunteered = False
    yield LeaseExpired()
    if s.lease.ends is None and s.standing.epoch == Epoch():
        return
    if s.lease.ends is not None:
        s.out.log(NoteCode.LEASE_ENDED, None if reason is Reason.LEAVING else LeaseLost(), reason=reason.value)
        s.lease.ended_at = s.lease.ends
    s.lease.ends = None
    s.standing.lease_expired = s.out.hello = True
    s.why_not = reason


def on_ledger_recalled(s: MembershipScope) -> None:
    """Cap the lease duration at the value in the ledger. Other nodes rely on that value until a new value is committed."""
    known = s.replica.ledger.known.get(s.me)
    if known is not None:
        s.lease.duration_ms = min(s.lease.duration_ms, known.lease_ms)


def shorten_lease(s: MembershipScope, lease_ms: int) -> None:
    """Apply a shorter lease duration at once, even to the current lease. The other nodes will soon rely on the new value.

    They learn it in a later view that has this node, and count from a later loss. So the current lease may keep half of the new
    duration, in which the next heartbeats are confirmed.

    A longer duration takes effect only after the ledger contains it (`_record_quorate_membership`).
    """
    if lease_ms < s.lease.duration_ms:
        if s.lease.ends is not None:
            kept = min(s.lease.ends, s.pace.last_step + lease_ms // 2)
            s.lease.ends = Instant(max(kept, s.lease.ends - (s.lease.duration_ms - lease_ms)))
        s.lease.duration_ms = lease_ms


def on_declared_absent(s: MembershipScope, message: Absent) -> Facts:
    """Remove a node that a member declared absent. If this node was declared absent, end its lease and send a new Hello."""
    if message.ring != s.group.ring:
        return
    s.out.log(NoteCode.ABSENT, node=message.node)
    if s.group.remove_absent_node(message.node):
        yield from report_lost_nodes(s, (message.node,))
    if message.node == s.me:
        yield from end_lease(s, Reason.LEASE_ENDED)


def on_farewell(s: MembershipScope, sender: NodeId) -> Facts:
    """Remove a node that left gracefully. The node has released everything, so the other nodes need no timeout."""
    s.out.log(NoteCode.FAREWELL, node=sender)
    yield NodeLeft(sender)
    s.group.remove_node(sender)
    s.group.gone[sender] = "farewell"


def on_daemon_stopped_for_good(s: MembershipScope, sender: NodeId) -> Facts:
    """Record that a node's daemon has stopped permanently and holds no duties. Do nothing if the node is in the view."""
    if sender in s.group.peers:
        return
    s.out.log(NoteCode.VACATED, node=sender)
    yield ServiceReleased(sender)
    pending = dict(s.group.pending)
    if s.group.remove_node(sender):
        yield from report_lost_nodes(s, (sender,), pending=pending)
    s.group.on_duties_released(sender)


def on_duties_released(s: MembershipScope, sender: NodeId, message: Released) -> Facts:
    """Record that the sender has released its master duties.

    The message is valid only in the view in which it was sent, because the sender can take the duties again in a later view.
    """
    peer = s.group.peers.get(sender)
    if peer is not None and message.line == s.group.epoch:
        s.group.peers[sender] = replace(peer, holding=False)
        yield ServiceReleased(sender)


def on_readmission(s: MembershipScope, message: Verdict) -> None:
    peer = s.group.peers.get(message.node)
    if peer is not None and peer.incarnation == message.incarnation and peer.disallowed:
        s.group.peers[message.node] = replace(peer, disallowed=False)
        s.out.log(NoteCode.ADMITTED, node=message.node)


def form_view_if_complete(s: MembershipScope, now: Instant) -> Facts:
    """Form the new view if all expected Hellos have arrived."""
    if not s.group.complete:
        return
    mine = s.group.said.get(s.me)
    before = {*s.group.peers, *s.group.pending}
    pending = dict(s.group.pending)
    refused_before = set(s.group.refused)
    formed = s.group.close_state_exchange(now)
    yield from report_lost_nodes(s, tuple(sorted(before.intersection(s.group.refused))), pending=pending)
    old_daemons.forget_logged_members(s)
    expired = s.standing.lease_expired
    database = s.config.database
    if mine is not None and (mine.lease_expired, mine.database) == (expired, database) and _is_announcement_current(s):
        s.out.hello = _have_settings_changed(s, mine)
    if refused_before.intersection(formed.peers):
        s.out.hello = True  # each side has missed what the other sent after its Hello (safety rule 57)
    if mine is not None and mine.disallowed:
        s.standing.asks_quarantine = False
    s.standing.primary_joined = False
    if s.me in formed.left_behind:
        s.standing.left_behind += 1
        s.standing.volunteered = False
    s.lease.next_at = now  # all members send a heartbeat now, which confirms the first lease at once
    yield ViewFormed(formed)


def _have_settings_changed(s: MembershipScope, mine: Hello) -> bool:
    """Return True if this node's settings have changed since it sent this Hello."""
    vms = s.config.vms
    said = mine.capacity, mine.relied_on, mine.fences, mine.agents_by_name
    return said != (vms.capacity, s.config.relied_on, vms.fences, vms.agents_by_name)


def _is_announcement_current(s: MembershipScope) -> bool:
    """Return True if this node's boot id and timeouts are still the same as the view recorded from its Hello."""
    peer = s.group.peers.get(s.me)
    return peer is None or peer.known in (None, admission.own_announcement(s))


def maintain_membership(s: MembershipScope, now: Instant) -> Facts:
    """Update this node's membership in a quorate view. Send this node's Hello and heartbeat when they are due."""
    if s.quorate and s.group.settled and s.me in s.group.peers:
        yield from _record_quorate_membership(s)
    old_daemons.log_ignored_nodes(s)
    yield from _request_hello_if_due(s)
    heartbeat_and_renew_lease(s, now)


def _record_quorate_membership(s: MembershipScope) -> Facts:
    """Record that this node is a member of a quorate view.

    If two partitions can both be quorate (two_node), the view does not count as primary while an unreachable node could still
    run the service, unless the ledger is committed without that node.
    """
    if s.lease.duration_ms < s.config.timing.lease_ms and admission.is_admitted(s, s.replica.committed):
        s.lease.duration_ms = s.config.timing.lease_ms
    if not s.out.hello:
        s.standing.lease_expired = False
    if s.standing.lease_expired or not s.quorum.needed:
        return
    if not s.standing.primary_joined:
        s.standing.primary_joined = True
        yield PrimaryViewJoined()
    if s.quorum.exclusive or s.replica.committed >= 0 or all(map(s.group.is_member_or_pending, s.holders.possible)):
        s.standing.epoch = s.group.epoch
        s.standing.held_resources = s.standing.held_resources and s.group.peers[s.me].disallowed


def _request_hello_if_due(s: MembershipScope) -> Facts:
    """Yield `HelloDue` if this node must send a Hello.

    A Hello is due once in each state exchange. At other times, a Hello is due if this node is not in the view, or if all
    members must receive a change at the same time (`out.hello`).
    """
    group = s.group
    needs_round = s.me not in group.peers or s.out.hello or old_daemons.needs_new_view(s)
    due = s.me not in group.said if group.open else needs_round
    if due and not s.standing.aside and group.sent != (group.ring, group.here):
        group.sent = (group.ring, group.here)
        yield HelloDue()


def heartbeat_and_renew_lease(s: MembershipScope, now: Instant) -> None:
    """Send a heartbeat when it is due, and renew the lease."""
    timing = s.config.timing
    count = s.lease.take_due_heartbeat(now, timing.send_ms) if may_send_heartbeats(s) else None
    if count is not None:
        s.out.emit(Multicast(Heartbeat(s.group.ring, count, s.replica.stored, s.config.protocol, s.duties.report)))
    if s.lease.stirred and s.quorate and s.me in s.group.peers and not s.standing.lease_expired:
        had = s.lease.ends
        s.lease.renew_if_confirmed(now, s.me, s.quorum, s.lease.duration_ms)
        if had is None and s.lease.ends is not None:
            s.lease.ever_held = True
            s.out.log(NoteCode.LEASE_GAINED, lease_ms=s.lease.duration_ms)


def may_send_heartbeats(s: MembershipScope) -> bool:
    """Return whether this node may send heartbeats, which confirm the leases of others.

    Absent nodes may be a quorum by this node's ledger. A member whose ledger is older must then get no lease (safety rule 42).
    Neither must a member that was removed together with this node, and does not know it.
    """
    if votes.is_own_node_removed(s):
        return False
    return not s.quorum.without or (s.quorate and s.quorum.is_reached_by(s.group.present))


def declare_silent_nodes_absent(s: MembershipScope, now: Instant) -> None:
    """Declare silent nodes absent. Among the members that still respond, only the member with the lowest id does this.

    A stalled ring silences healthy members too, and would deliver the declaration when they are heard again.
    """
    timing = s.config.timing
    group = s.group
    lease_ms = timing.lease_ms if s.lease.is_valid(now) and not s.lease.stalled else None
    silent = group.overdue_nodes(now, timing.hello_ms, lease_ms, timing.restart_ms)
    if not silent:
        return
    ignored = old_daemons.ignored_nodes(s)
    spoken = [node for node in (group.said if group.open else group.present) if node not in silent and node not in ignored]
    if not spoken or min(spoken) != s.me:
        return
    for node in silent:
        if now >= group.declared.get(node, now):
            group.declared[node] = Instant(now + timing.hello_ms)
            s.out.emit(Multicast(Absent(group.ring, node)))


def next_deadlines(s: MembershipScope, now: Instant) -> list[Instant]:
    """Return when a node may be declared absent, or declared absent again."""
    timing = s.config.timing
    group = s.group
    at = [*group.declared.values(), *(Instant(since + timing.restart_ms) for since in group.pending.values())]
    if group.open:
        at += group.hello_deadlines(timing.hello_ms)
    if s.lease.ends is not None:
        at += group.silence_deadlines(timing.lease_ms, now)
    return at
