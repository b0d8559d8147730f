"""Gives absent nodes time to appear before they are fenced, poisoned or lose their VMs (see also safety rule 41).

Safety rule 16, a start is no failure: Fence agents, poison requests and proofs by a timeout wait `start_grace_s` for a node
that no member has met since the cluster started.

A slow boot is no failure, and neither is a switch port that forwards later than the others. `Fencing.met` contains the nodes
that some member has seen since the cluster started. Every Hello contains the sender's `met`, so a single restarted daemon gets
the set from the other members. A quorum that returns is a start too: after an outage, a node's Hello contains no `met`.

A node is *awaited* if it is not in `met`, until the cluster has had quorum for `start_grace_ms`. Signs of life (its corosync is
in the ring, or a knet link to it is connected) restart the wait. The wait lasts at most LIVES_MOST times `start_grace_ms`, so a
node whose daemon never starts is eventually fenced. A half also waits while it doubts its own network.

An operator's `fence` and `fence --confirm` do not wait.

Waiting only delays a proof. A ring change may pass through a ring without quorum, so a short loss of the quorum is no outage.

At a start, the state exchange also waits `hello_ms` for the daemons of all nodes in the ring. The first master has replaced no
other, so it swaps no priorities while it stays master.
"""

from collections.abc import Iterable

from corolistener.core.fencing.evidence import Awaited
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, sync
from corolistener.core.membership import uplink
from corolistener.core.placement import storage
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

LIVES_MOST = 5
MOMENT_MS = 1000
"""A ring change may pass through a ring without quorum. That is no outage, unless it lasts this long."""
RELOCATION_MS = 20_000
"""How long after the grace period the start order still waits for a node's VMs: the time for a proof and a new placement."""


def track_quorum_outage(s: FencingScope, now: Instant) -> Instant | None:
    """Keep `Fencing.outage`. Return when the absence of the quorum becomes an outage.

    A half may wait as long as a lease for the vote of the quorum device or of the disk.
    """
    fencing = s.fencing
    if s.quorate or s.lease.is_valid(now):
        fencing.inquorate_since = None
        fencing.outage = fencing.outage and not s.lease.is_valid(now)
        return None
    if fencing.inquorate_since is None:
        fencing.inquorate_since = now
    outage_at = Instant(fencing.inquorate_since + (s.config.timing.lease_ms if sync.can_half_be_quorate(s) else MOMENT_MS))
    if now >= outage_at and not fencing.outage:
        fencing.outage = True
        fencing.unsaid = sync.can_half_be_quorate(s)  # a vote may bring the quorum without a new view
    if fencing.unsaid:
        s.out.hello = True  # again in each pass, because a view may form from an earlier Hello
    return outage_at


def start_or_extend_grace(s: FencingScope, owed: Iterable[NodeId], now: Instant) -> None:
    """Start or extend the startup grace period of each node in `owed` that no member has seen. Call only with a lease."""
    fencing = s.fencing
    grace_ms = s.config.timing.start_grace_ms
    for node in owed:
        _spare_if_futile(s, node, now)
        if node in fencing.met:
            continue
        awaited = fencing.awaited.get(node)
        if awaited is None:
            awaited = fencing.awaited[node] = Awaited(now, Instant(now + grace_ms))
        alive = node in s.group.ring_nodes or node in fencing.linked
        if alive or awaited.alive:
            awaited.until = max(awaited.until, min(latest_grace_end(s, awaited), Instant(now + grace_ms)))
        awaited.alive = alive


def latest_grace_end(s: FencingScope, awaited: Awaited) -> Instant:
    """Return when the wait for a node ends in spite of its signs of life."""
    return Instant(awaited.since + LIVES_MOST * s.config.timing.start_grace_ms)


def _spare_if_futile(s: FencingScope, node: NodeId, now: Instant) -> None:
    """Spare a node while no member has the storage for its VMs, and for a grace period after that. Its port may be later."""
    members = s.group.present
    futile = s.fencing.futile
    was = node in futile
    futile.discard(node)
    if node not in s.holders.unattended and all(storage.failures_on_node(s, member) for member in members):
        vms = (row.vm for row in s.replica.ledger.placements_on(node) if row.on)
        if all(storage.failures_affecting_vm(s, vm, member) for vm in vms for member in members):
            futile.add(node)
    if was or node in futile:
        s.fencing.delay_fencing((node,), Instant(now + s.config.timing.start_grace_ms))


def check_grace_over(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether the cluster may act on the absence of `node`. Otherwise log the wait."""
    log_wait(s, node, now)
    return remaining_ms(s, node, now) == 0


def log_wait(s: FencingScope, node: NodeId, now: Instant) -> None:
    """Log once in each grace period that the cluster waits for `node`."""
    if remaining_ms(s, node, now):
        s.log_if_changed(f"awaited-{node}", NoteCode.AWAITED, node=node, wait_ms=s.config.timing.start_grace_ms)
    else:
        s.out.told.pop(f"awaited-{node}", None)


def remaining_ms(s: FencingScope, node: NodeId, now: Instant) -> int:
    """Return the remaining grace period (ms) of an absent node; 0 if nothing is delayed."""
    if node in s.fencing.requested or s.replica.ledger.proof_about(node) is not None:
        return 0
    doubted_ms = uplink.remaining_doubt_ms(s, now) if _may_doubt_own_network(s, node) else 0
    if node in s.fencing.met:
        return doubted_ms
    awaited = s.fencing.awaited.get(node)
    return max(doubted_ms, s.config.timing.start_grace_ms if awaited is None else awaited.until - now)


def are_members_a_half(s: FencingScope) -> bool:
    """Return whether the members may be quorate without being able to commit."""
    return sync.can_half_be_quorate(s) and not replication.can_commit(s, s.group.present)


def _may_doubt_own_network(s: FencingScope, node: NodeId) -> bool:
    decided = s.uplink.dead and node in s.arbiter.won  # the other half cannot go on, and the link may never return
    return are_members_a_half(s) and not decided


def is_spared_while_link_dead(s: FencingScope, node: NodeId) -> bool:
    """Return whether the wait for a node lasts as long as this node's public link is dead."""
    return s.uplink.dead and node not in s.fencing.requested and _may_doubt_own_network(s, node)


def expected_nodes(s: FencingScope, now: Instant) -> frozenset[NodeId]:
    """Return the awaited nodes whose VMs keep their place in the start order."""
    waits = s.fencing.awaited.items() if s.config.timing.start_grace_ms else ()
    return frozenset(node for node, awaited in waits if node not in s.fencing.met and now < awaited.until + RELOCATION_MS)


def next_deadlines(s: FencingScope) -> list[Instant]:
    """Return when the startup grace periods expire. A period is extended while its node shows signs of life."""
    ends = [awaited.until for node, awaited in s.fencing.awaited.items() if node not in s.fencing.met]
    return [*ends, *(Instant(each + RELOCATION_MS) for each in ends)]
