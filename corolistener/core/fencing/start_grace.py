"""At cluster startup, fencing is delayed for nodes that no member has seen yet, because a slow boot is not a failure.

`Fencing.met` contains the nodes that some member has seen since the cluster started. A cluster startup means that all daemons
are new and know nothing about each other. Every Hello contains the sender's `met`, so a single restarted daemon gets the set
from the other members. A node is *awaited* if it is not in `met`, and its VMs or the service need a proof that it runs nothing.
Such a node is not fenced until the cluster has had quorum for `start_grace_ms`. Signs of life (its corosync is in the ring, or
a knet link to it is connected) restart the wait. The wait lasts at most LIVES_MOST times `start_grace_ms`, so a node whose
daemon never starts is eventually fenced.

Only fencing is delayed. The deadlines of other proofs run as usual, and an operator request to fence is carried out at once.
See safety rule 16.
"""

from collections.abc import Iterable

from corolistener.core.fencing.evidence import Awaited
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

LIVES_MOST = 5


def wait(s: FencingScope, owed: Iterable[NodeId], now: Instant) -> None:
    """Start or extend the startup grace period of each node in `owed` that no member has seen. Call only with a lease."""
    fencing, grace_ms = s.fencing, s.config.timing.start_grace_ms
    for node in owed:
        if node in fencing.met:
            continue
        awaited = fencing.awaited.get(node)
        if awaited is None:
            awaited = fencing.awaited[node] = Awaited(now, Instant(now + grace_ms))
        alive = _alive(s, node)
        if alive or awaited.alive:
            most = Instant(awaited.since + LIVES_MOST * grace_ms)
            awaited.until = max(awaited.until, min(most, Instant(now + grace_ms)))
        awaited.alive = alive


def _alive(s: FencingScope, node: NodeId) -> bool:
    return node in s.group.ring_nodes or node in s.fencing.linked


def over(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether `node` may be fenced: a member has seen it, or its grace period has expired. Otherwise log the wait."""
    if left_ms(s, node, now) == 0:
        s.out.told.pop(f"awaited-{node}", None)
        return True
    s.tell(f"awaited-{node}", NoteCode.AWAITED, node=node, wait_ms=s.config.timing.start_grace_ms)
    return False


def left_ms(s: FencingScope, node: NodeId, now: Instant) -> int:
    """Return the remaining grace period (ms) before `node` may be fenced; 0 if fencing is not delayed."""
    awaited = s.fencing.awaited.get(node)
    if node in s.fencing.met or s.config.timing.start_grace_ms == 0:
        return 0
    if awaited is None:
        return s.config.timing.start_grace_ms
    return max(0, awaited.until - now)


def deadline(s: FencingScope) -> list[Instant]:
    """Return when the startup grace periods expire. A period is extended while its node shows signs of life."""
    return [awaited.until for node, awaited in s.fencing.awaited.items() if node not in s.fencing.met]
