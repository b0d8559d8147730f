"""Stops corosync on this node if a broken link prevents a stable ring.

Suppose that two nodes reach a third node, but not each other. Each of the two nodes keeps trying to form a ring with the third
node and without the other node. In a test with corosync 3.1.7, the third node was in a ring for only 2 of 45 seconds. So no
node keeps a lease, and all VMs are suspended. A node without a lease therefore learns which links work (`LinksSurveyed`). All
nodes compute the same stable ring from the links. A node outside this ring stops its own corosync. The node starts corosync
again when its links allow it to join the ring, or when the other nodes need its votes for quorum.

The ring delivers nothing meanwhile, so the nodes exchange their knet links over the port of `config pull`. Without the shared
key or without knet, the links are unknown, and no node leaves. A corosync that is busy is represented by its recent links,
because a stopped node would otherwise take the silence for a lost quorum. corosync is stopped by systemctl, because SIGSTOP or
a firewall rule could outlive the daemon. Safety depends on none of this.
"""

from corolistener.core.membership.links import Connectivity, Links, find_broken_pairs, find_stable_ring, reach_each_other
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model.backoff import Backoff
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.priorities import sort_by_priority
from corolistener.core.protocol.actions import StartCorosync, StopCorosync
from corolistener.core.protocol.events import LinksSurveyed, Outcome, Result, RingLinksChanged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket

PATIENCE_MS = 5000
"""How long (ms) a node may prevent a stable ring before the node stops its corosync. New links take seconds to connect."""
CONNECT_MS = 3000
"""How long (ms) a link may be missing before it is logged. Less than PATIENCE_MS, so that it is logged before a stop."""
RETURN_MS = 10_000
RETURN_MOST_MS = 3_600_000
"""The back-off before a stopped corosync is started again (ms): initial value and upper limit. Each stop doubles the back-off.

A link can seem repaired when it is not: the other node answers the survey while corosync's port is still blocked. Each attempt
to rejoin then ends the leases of all nodes, so attempts must be rare."""
SHOWN_MOST = 3


def needs_link_survey(s: MembershipScope) -> bool:
    """Return whether this node needs to know which nodes can reach each other."""
    troubled = s.lease.ends is None or s.connectivity.since is not None
    return s.mode is Mode.RUNNING and troubled and len(s.in_force.nodes) > 2


def on_links_surveyed(s: MembershipScope, event: LinksSurveyed, now: Instant) -> None:
    """Record a new survey of the links."""
    mine = s.connectivity
    mine.links = dict(event.links)
    if not find_broken_pairs(mine.links):
        mine.broken_at = None
    elif mine.broken_at is None:
        mine.broken_at = now


def _log_missing_links(s: MembershipScope, now: Instant) -> None:
    mine = s.connectivity
    if mine.broken_at is None or now < mine.broken_at + CONNECT_MS:
        return
    for one, other, third in find_broken_pairs(mine.links)[:SHOWN_MOST]:
        s.log_if_changed(f"link {one} {other}", NoteCode.LINK_MISSING, node=one, other=other, by=third)


def stop_or_restart_corosync(s: MembershipScope, now: Instant) -> None:
    """Stop the local corosync while this node prevents the others from forming a stable ring. Restart corosync later."""
    mine = s.connectivity
    if s.lease.ends is not None:
        _forget_survey_if_harmless(s)
        return
    _log_missing_links(s, now)
    if s.mode is not Mode.RUNNING or mine.stopping or mine.starting or now < mine.retry_at:
        return
    obstructs = _prevents_stable_ring(s)
    if mine.out:
        if not obstructs and (
            now >= _earliest_restart_at(mine) or not _is_majority(s, _stable_ring(s, _links_without(s.me, mine.links)))
        ):
            s.out.log(NoteCode.COROSYNC_STARTED)
            mine.starting = s.out.new_ticket(Owner.CONNECTIVITY)
            s.out.emit(StartCorosync(mine.starting))
        return
    mine.since = (mine.since or now) if obstructs else None
    if mine.since is not None and now >= mine.since + PATIENCE_MS:
        s.out.log(NoteCode.COROSYNC_STOPPED, members=",".join(map(str, _stable_ring(s, mine.links))))
        mine.stopping = s.out.new_ticket(Owner.CONNECTIVITY)
        s.out.emit(StopCorosync(mine.stopping))


def _forget_survey_if_harmless(s: MembershipScope) -> None:
    """Forget the survey, unless it still shows that this node prevents a stable ring.

    An unstable ring may grant a lease every few seconds. If each lease restarted the wait, the node would never leave.
    """
    if s.connectivity.since is None or not _prevents_stable_ring(s):
        s.connectivity.links = {}
        s.connectivity.since = None
        s.connectivity.broken_at = None


def _prevents_stable_ring(s: MembershipScope) -> bool:
    """Return whether this node disturbs a stable, quorate ring: this node reaches some nodes of the ring, but cannot join."""
    links = s.connectivity.links
    ring = _stable_ring(s, s.connectivity.links)
    return s.me not in ring and _is_majority(s, ring) and any(reach_each_other(links, s.me, node) for node in ring)


def _stable_ring(s: MembershipScope, links: Links) -> tuple[NodeId, ...]:
    return find_stable_ring(links, [entry.id for entry in sort_by_priority(s.in_force.nodes)])


def _links_without(me: NodeId, links: Links) -> Links:
    return {node: [each for each in heard if each != me] for node, heard in links.items() if node != me}


def _is_majority(s: MembershipScope, ring: tuple[NodeId, ...]) -> bool:
    """Return whether these nodes have a majority of all votes."""
    return bool(s.quorum.wholes) and all(whole.is_node_majority(ring) for whole in s.quorum.wholes)


def on_action_finished(s: MembershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of stopping or starting corosync. Return False if the ticket belongs to another action."""
    mine = s.connectivity
    if ticket not in (mine.stopping, mine.starting):
        return False
    if outcome.result is not Result.DONE:
        s.out.log(NoteCode.EFFECT_FAILED, result=outcome.result.value, why=outcome.why)
        mine.retry_at = Instant(now + RETURN_MS)
    elif ticket == mine.stopping:
        recent = mine.stopped_at is not None and now < mine.stopped_at + 2 * RETURN_MOST_MS
        mine.out = True
        mine.stopped_at = now
        mine.since = None
        mine.stops = mine.stops + 1 if recent else 1
    else:
        mine.out = False
    mine.stopping = mine.starting = None
    return True


def _earliest_restart_at(mine: Connectivity) -> Instant:
    """Return the earliest time to restart the local corosync. The time applies only while the other nodes have quorum."""
    return Instant((mine.stopped_at or 0) + Backoff(RETURN_MS, RETURN_MOST_MS).delay_ms(mine.stops))


def next_deadlines(s: MembershipScope) -> list[Instant]:
    """Return the next times at which this node may need to log a missing link, or to stop or start its corosync."""
    mine = s.connectivity
    at = [Instant(mine.since + PATIENCE_MS)] if mine.since is not None else []
    if mine.broken_at is not None:
        at.append(Instant(mine.broken_at + CONNECT_MS))
    return [*at, mine.retry_at, *([_earliest_restart_at(mine)] if mine.out else [])]


def on_ring_links_changed(s: MembershipScope, event: RingLinksChanged) -> None:
    """Record and log which redundant ring links are down."""
    old = set(s.connectivity.ring_links.down)
    new = set(event.down)
    for node, link in sorted(new - old):
        s.out.log(NoteCode.RING_LINK_DOWN, node=node, link=link)
    for node, link in sorted(old - new):
        if node in s.group.ring_nodes:  # otherwise the node has lost its other links too
            s.out.log(NoteCode.RING_LINK_UP, node=node, link=link)
    s.connectivity.ring_links = event
