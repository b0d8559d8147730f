"""This module tracks whether the ring delivers this node's messages."""

from corolistener.core.membership.facts import Facts, MessagesLost
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.protocol.events import SendingLost, Speaking
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def on_transport_event(s: MembershipScope, event: SendingLost | Speaking, now: Instant) -> Facts:
    """Handle an event about messages in flight: a part of a long message has arrived, or messages were lost."""
    if isinstance(event, Speaking):
        s.group.spoke[event.node] = now
    else:
        yield from on_sending_lost(s)


def on_sending_lost(s: MembershipScope) -> Facts:
    """Handle the loss of all messages in flight. Schedule a new Hello, so that a state exchange replaces the lost messages."""
    s.group.sent = s.lease.in_flight = None
    yield MessagesLost()
    s.out.hello = True


def track_ring_stall(s: MembershipScope, now: Instant) -> None:
    """Log once when the ring stops delivering messages, and once when it recovers. A stall makes the lease expire, and no other
    log entry would explain the expiry."""
    lease = s.lease
    if lease.stalled:
        if lease.in_flight is None and lease.returned:
            lease.stalled = False
            s.group.restart_member_timeouts(now)  # the heartbeats of the other members may be queued behind this node's
            s.out.log(NoteCode.RING_MOVES, ring=s.group.ring)
    elif lease.in_flight is not None and (at := lease.stalls_at(s.config.timing.stalled_ms)) is not None and now >= at:
        lease.stalled = True
        s.out.log(NoteCode.RING_STALLED, ring=s.group.ring, since_ms=now - lease.in_flight)


def on_bad_message(s: MembershipScope, sender: NodeId, why: str) -> None:
    """Count an invalid message. Only counts 1, 2, 4, 8 … are logged, so that a flood does not fill the log."""
    count = s.bad[sender] = s.bad.get(sender, 0) + 1
    if count & (count - 1) == 0:
        s.out.log(NoteCode.PEER_MESSAGE, node=sender, count=count, why=why)
