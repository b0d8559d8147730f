"""The lease is this node's right to act, for a limited time. It needs corosync's quorum in the current ring.

votequorum's result is accepted only if it is also a majority of all votes (core/model/quorum): only such a majority rules out a
second quorate partition. CPG events and quorum events can arrive in any order, so a quorum report is valid only for the ring
whose id it contains. Lease: safety.md, "The argument", 1 and 2.
"""

from dataclasses import dataclass, field

from corolistener.core.model.quorum import Quorum
from corolistener.core.model.view import NO_RING, RingId
from corolistener.core.protocol.events import CorosyncConfigVersion
from corolistener.ids import Instant, NodeId


@dataclass(slots=True)
class Recount:
    """The state of core/membership/recount, which restores quorum that was lost in a configuration reload.

    - `had`: the last quorate ring.
    - `until`: when this node stops monitoring votequorum. Monitoring starts when quorum is lost in an unchanged ring: no node
      was lost, so the cause must be a reload or an operator.
    - `since`: the time since which votequorum's quorum threshold has been too high.
    - `lower_at`: the earliest time at which votequorum is asked again to follow the ledger's quorum.
    """

    had: RingId = NO_RING
    until: Instant | None = None
    since: Instant | None = None
    lower_at: Instant = Instant(0)
    runs: CorosyncConfigVersion | None = None
    """The configuration that the local corosync reports; None before its first report."""

    def record_running_config(self, event: CorosyncConfigVersion) -> None:
        """Record the configuration that the local corosync runs with."""
        self.runs = event


@dataclass(slots=True)
class Sent:
    """A heartbeat of this node that the current ring has delivered. `heard`: the nodes whose heartbeats arrived after it."""

    at: Instant
    heard: set[NodeId] = field(default_factory=set)


@dataclass(slots=True)
class Lease:
    """This node's right to act. The lease period starts at the time when the newest confirmed heartbeat was sent.

    A heartbeat is confirmed when three conditions hold:
    - The heartbeat was delivered back to this node in ring R.
    - corosync reports R as quorate.
    - Heartbeats of other members were delivered later in R, and these members form a quorum with this node.

    So any later quorate view that excludes this node is formed after the heartbeat was sent.
    """

    duration_ms: int
    """The length of the lease (ms). This is the configured value, but at most the value that the other nodes rely on."""
    ever_held: bool = False
    """True if this process has ever held a lease."""
    ended_at: Instant | None = None
    """When the last lease ended. If the lease was given up early, this is the time at which it would have expired."""
    count: int = 0
    next_at: Instant = Instant(0)
    in_flight: Instant | None = None
    returned: list[Sent] = field(default_factory=list)
    ends: Instant | None = None
    stalled: bool = False
    """True if this node has already logged that its heartbeat is not being delivered."""
    stirred: bool = False
    """True if a heartbeat was delivered or the votes have changed since the last check for a confirmed heartbeat."""
    voided_at: Instant | None = None
    """Heartbeats that were sent until this time give no lease."""

    def stalls_at(self, stalled_ms: int) -> Instant | None:
        """Return when to log the heartbeat in flight as late; None if no unlogged heartbeat is in flight."""
        return Instant(self.in_flight + stalled_ms) if self.in_flight is not None and not self.stalled else None

    def is_valid(self, now: Instant) -> bool:
        return self.ends is not None and now < self.ends

    def take_due_heartbeat(self, now: Instant, heartbeat_ms: int) -> int | None:
        """Return the number of the heartbeat to send now, or None. At most one heartbeat is in flight."""
        if self.in_flight is not None or now < self.next_at:
            return None
        self.count += 1
        self.in_flight = now
        self.next_at = Instant(now + heartbeat_ms)
        return self.count

    def make_heartbeat_due(self, now: Instant) -> None:
        """Make the next heartbeat due at once."""
        self.next_at = min(self.next_at, now)

    def give_up(self) -> None:
        """Give up the lease, because an invariant is broken."""
        self.ends = None

    def void_sent_heartbeats(self, now: Instant) -> None:
        """Let only later heartbeats give a lease, because this node promises now to run nothing (safety rule 27)."""
        self.voided_at = now

    def on_own_heartbeat(self, count: int) -> None:
        """Record that this node has received its own heartbeat, and that the ring has not changed since the sending."""
        if count == self.count and self.in_flight is not None:
            self.returned = [*self.returned[-3:], Sent(self.in_flight)]
            self.in_flight = None
            self.stirred = True

    def on_peer_heartbeat(self, sender: NodeId) -> None:
        """Record that another node's heartbeat was delivered in this ring."""
        for sent in self.returned:
            sent.heard.add(sender)
            self.stirred = True

    def renew_if_confirmed(self, now: Instant, me: NodeId, quorum: Quorum, lease_ms: int) -> None:
        """Renew the lease from the send time of the newest confirmed heartbeat. Call this only if the ring is quorate."""
        self.stirred = False
        for index in range(len(self.returned) - 1, -1, -1):
            sent = self.returned[index]
            if quorum.is_reached_by({me, *sent.heard}):
                if sent.at + lease_ms > now and (self.voided_at is None or sent.at > self.voided_at):
                    self.ends = Instant(max(self.ends or 0, sent.at + lease_ms))
                del self.returned[: index + 1]
                return

    def on_new_ring(self, now: Instant) -> None:
        """Discard the heartbeats of the previous ring, because they cannot confirm a lease in the new ring."""
        self.returned.clear()
        self.in_flight = None
        self.next_at = now
