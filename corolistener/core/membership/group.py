"""The group of daemons in this node's ring: its members, their reports, and the view that they form.

This state changes only through CPG's events, in delivery order. Only `sent` and the timestamps are local to this node."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from corolistener.core.membership.formation import NOWHERE, Formed, Peer, form_view
from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import OLDEST_MEMBER, REFUSES_SINCE
from corolistener.core.model.reports import Inventory
from corolistener.core.model.rows import Version
from corolistener.core.model.view import NO_RING, Epoch, RingId
from corolistener.core.protocol.events import Departure, GroupChanged, RingChanged
from corolistener.core.protocol.messages import Able, Committed, Hello, Stored
from corolistener.ids import Instant, NodeId

MOST_OLD_ROUNDS = 10
"""After this number of consecutive rounds that refused daemons have begun, their rounds count as out of step with ours."""


@dataclass(slots=True)
class Group:
    """The state of the ring, the CPG group, the open round of Hellos, and the view on this node.

    - `lowest_level`: the lowest protocol level that this daemon accepts of a member.
    - `members`: the group as CPG reports it.
    - `down`: the nodes that CPG reported as down; cleared when the new ring is reported. CPG reports the group change before
      the ring change, and nothing is decided between the two reports.
    - `sent`: the ring and the group of this node's Hello in flight.
    - `epoch`: the epoch of the view. It advances with every delivered change of the view or of the master.
    - `unawaited`: the nodes for whose Hello view formation does not wait in this ring and group. A node is removed from this
      set when it sends a Hello.
    - `committed`: the newest configuration that was committed in this ring and group.
    """

    me: NodeId
    lowest_level: int = field(default=OLDEST_MEMBER, kw_only=True)
    ring: RingId = NO_RING
    ring_nodes: tuple[NodeId, ...] = ()
    members: tuple[NodeId, ...] = ()
    joined: bool = False
    """True if this daemon is in the CPG group and knows the current ring."""
    down: set[NodeId] = field(default_factory=set)
    freed: set[NodeId] = field(default_factory=set)
    """Nodes whose daemon has stopped permanently. If a Hello of this ring and group still lists such a node as pending or as a
    possible holder of the service, that entry is ignored."""
    open: bool = False
    round_since: Instant = Instant(0)
    own_hello_at: Instant = Instant(0)
    """When this node's last Hello was delivered."""
    sent: tuple[RingId, tuple[NodeId, ...]] | None = None
    said: dict[NodeId, Hello] = field(default_factory=dict)
    unawaited: set[NodeId] = field(default_factory=set)
    hung: set[NodeId] = field(default_factory=set)
    """Nodes that were declared absent although they have a process in the group, until they send a Hello or rejoin."""
    refused: dict[NodeId, int] = field(default_factory=dict)
    """The daemons in the group whose Hellos the last view has left out, each with its protocol level (safety rule 57)."""
    old_rounds: int = 0
    """The number of consecutive rounds in this ring and group whose first Hello was refused."""
    committed: Committed | None = None
    peers: dict[NodeId, Peer] = field(default_factory=dict)
    pending: dict[NodeId, Instant] = field(default_factory=dict)
    seen: dict[NodeId, Instant] = field(default_factory=dict)
    declared: dict[NodeId, Instant] = field(default_factory=dict)
    spoke: dict[NodeId, Instant] = field(default_factory=dict)
    """For each node: the arrival time of the latest part of a long message. Each part restarts the timeout for the node's
    Hello, because the long message may be the Hello itself, or may delay the Hello.
    """
    epoch: Epoch = Epoch()
    formed_once: bool = False
    recovery: int = 0
    """The number of the last `recover --without` that this process has heard of in any view."""
    ring_wall_s: int = 0
    ring_since: Instant = Instant(0)
    gone: dict[NodeId, str] = field(default_factory=dict)
    """Why each node last left the view, for operators."""
    rebooting: dict[NodeId, Instant] = field(default_factory=dict)
    """When each hypervisor left for a reboot, until it is a member again."""

    @property
    def here(self) -> tuple[NodeId, ...]:
        """The nodes whose daemon is in the group. CPG members that are not in the ring are stale entries and are omitted."""
        nodes = set(self.ring_nodes)
        return tuple(node for node in self.members if node in nodes)

    @property
    def reached(self) -> set[NodeId]:
        """The nodes of the ring, without those whose loss CPG has already reported."""
        return set(self.ring_nodes) - self.down

    @property
    def settled(self) -> bool:
        """True if CPG has reported the last change completely, and every daemon in the group has sent its Hello."""
        return self.joined and not self.down and not self.open

    @property
    def present(self) -> tuple[NodeId, ...]:
        """The nodes of the view whose daemon is in the group."""
        return tuple([node for node in sorted(self.peers) if node in self.members and node in self.ring_nodes])

    @property
    def has_view(self) -> bool:
        """False before the first view, without corosync, and after the last member has left the view."""
        return bool(self.peers)

    @property
    def level(self) -> int | None:
        """The protocol level of the view: the lowest level of its members, or None if there is no view.

        All members compute the same level, because a view is formed from the same Hellos. The master may write only data that
        this level supports.
        """
        return min((peer.protocol for peer in self.peers.values()), default=None)

    def has_member_below_level(self, level: int) -> bool:
        """Return whether a member supports less than this protocol level."""
        return any(peer.protocol < level for peer in self.peers.values())

    @property
    def held_back_by(self) -> tuple[NodeId, ...]:
        """The members with the lowest protocol level, which limit the view's level; empty if all levels are equal."""
        level = self.level
        lowest = tuple(node for node, peer in sorted(self.peers.items()) if peer.protocol == level)
        return lowest if len(lowest) < len(self.peers) else ()

    @property
    def files(self) -> dict[NodeId, ConfigId]:
        """The corosync.conf of each node in `present`."""
        return {node: self.peers[node].file for node in self.present}

    def is_member_or_pending(self, node: NodeId) -> bool:
        """Return whether a node is in the view, or its daemon is restarting."""
        return node in self.peers or node in self.pending

    def record_message_from(self, sender: NodeId, now: Instant) -> None:
        """Record that a message from this member was delivered."""
        if sender in self.seen:
            self.seen[sender] = now

    def restart_member_timeouts(self, now: Instant) -> None:
        """Restart the timeouts of all members, because this process could not receive their messages."""
        self.seen = dict.fromkeys(self.seen, now)
        self.round_since = now

    def on_ledger_opened(self, version: Version, owner: str, owned: bool) -> None:
        """Record that all members now have the given ledger version and owner."""
        self.peers = {
            node: replace(peer, ledger=version, owner=owner, owned=owned, doubt="") for node, peer in self.peers.items()
        }

    def on_ledger_owned(self) -> None:
        """Record that the ledger has had its first change. This change makes the cluster id in the ledger final."""
        self.peers = {node: replace(peer, owned=True) for node, peer in self.peers.items()}

    def open_state_exchange(self, now: Instant) -> None:
        self.open = True
        self.round_since = now
        self.spoke.clear()
        self.said.clear()

    def _reset_for_new_membership(self) -> None:
        """Reset the state that belongs to the previous ring and group.

        All members do this reset at the same position in the message order. The reset is not tied to the start of a Hello
        exchange, because members may start that exchange at different positions.
        """
        self.joined = self.ring.seq != NO_RING.seq and self.me in self.members
        self.unawaited.clear()
        self.freed.clear()
        self.old_rounds = 0
        self.committed = None

    def apply_ring_change(self, event: RingChanged, now: Instant) -> tuple[NodeId, ...]:
        """Enter a new ring; return the nodes that left the view. Restart timeouts, because the ring change delayed messages."""
        grew = not set(event.nodes) <= set(self.ring_nodes)
        self.ring = event.ring
        self.ring_nodes = event.nodes
        self.ring_wall_s = event.wall_s
        self.ring_since = now
        self._reset_for_new_membership()
        self.down.clear()
        lost = self._remove_lost_nodes(node for node in {*self.peers, *self.pending} if node not in event.nodes)
        self.epoch = Epoch(event.ring.seq, 0)
        self.seen = dict.fromkeys(self.peers, now)
        if grew or self.open or self.me not in self.peers:
            self.open_state_exchange(now)
        return lost

    def apply_group_change(self, event: GroupChanged, now: Instant) -> tuple[NodeId, ...]:
        """Apply a CPG group change, and return the nodes that left the view.

        If a node's daemon left but the node is still in the ring, the node becomes `pending`: the daemon may be restarting.
        """
        self.members = event.members
        self.hung = (self.hung & set(event.members)) - set(event.joined)
        self._reset_for_new_membership()
        down = {node for node, why in event.left if why is Departure.NODEDOWN}
        self.down |= down & set(self.ring_nodes)
        for node, _ in event.left:
            if node in self.peers and node not in down:
                self.pending[node] = now
                del self.peers[node]
            if self.refused.pop(node, None) is not None and node not in down:
                self.pending[node] = now  # an upgrade restarts the daemon
        lost = self._remove_lost_nodes(node for node in down if node in self.peers or node in self.pending)
        if event.joined or self.open:
            self.open_state_exchange(now)
        return lost

    def _remove_lost_nodes(self, nodes: Iterable[NodeId]) -> tuple[NodeId, ...]:
        lost = tuple(sorted(nodes))
        for node in lost:
            self.peers.pop(node, None)
            self.pending.pop(node, None)
            self.gone[node] = "lost"
        self._end_hopeless_quarantine()
        return lost

    def _end_hopeless_quarantine(self) -> None:
        """End the quarantine if it includes all members, and no daemon is restarting that could readmit them."""
        if self.pending:
            return
        if self.peers and all(peer.disallowed for peer in self.peers.values()):
            self.peers = {node: replace(peer, disallowed=False) for node, peer in self.peers.items()}

    def advance_epoch(self) -> None:
        """Advance the epoch, because the view or its master has changed within the ring."""
        self.epoch = replace(self.epoch, step=self.epoch.step + 1)

    def remove_node(self, node: NodeId) -> bool:
        """Remove a node that left or was declared absent. Return False if it was neither in the view nor in `pending`."""
        if node in self.ring_nodes:
            self.said.pop(node, None)
            self.unawaited.add(node)
        if node not in self.peers and node not in self.pending:
            return False
        self._remove_lost_nodes((node,))
        self.advance_epoch()
        return True

    def record_reboot(self, node: NodeId, now: Instant) -> None:
        """Record that a member leaves for a reboot."""
        if node in self.peers and self.peers[node].capacity is not None:
            self.rebooting[node] = now

    def remove_absent_node(self, node: NodeId) -> bool:
        """Remove a silent node. Return False if it was neither in the view nor in `pending`."""
        if node in self.members and node != self.me:
            self.hung.add(node)
        return self.remove_node(node)

    def record_hello(self, sender: NodeId, hello: Hello, now: Instant) -> None:
        """Record a Hello that was sent for this ring and this group. Start a round (an exchange of Hellos) if none is open.

        A member sends one Hello per round, and only after its previous Hello was delivered. So a Hello is never counted in a
        later round by mistake.
        """
        self.hung.discard(sender)
        if sender == self.me and self.sent == (hello.ring, hello.members):
            self.sent = None
        if (hello.ring, hello.members) != (self.ring, self.here) or sender not in self.here:
            return
        if not self.open:
            self.open_state_exchange(now)
        if sender == self.me:
            self.own_hello_at = now
        self.said[sender] = hello
        self.unawaited.discard(sender)
        if self.old_rounds >= MOST_OLD_ROUNDS and self.complete and self._first_hello_is_refused:
            self._restart_round_with(sender, hello, now)

    @property
    def _first_hello_is_refused(self) -> bool:
        return next(iter(self.said)) not in self.accepted_hellos

    def _restart_round_with(self, sender: NodeId, hello: Hello, now: Instant) -> None:
        """Make the last Hello of this round the first of a new one, as the refused daemons have done (safety rule 57).

        If they have ended a round earlier than the members, they count the remaining Hellos for the next one. Their answers
        then begin a round here, and so on without end. Each restart takes one Hello off their lead.
        """
        self.old_rounds = 0
        self.open_state_exchange(now)
        self.said[sender] = hello

    def record_stored_config(self, sender: NodeId, message: Stored) -> None:
        """Record which corosync.conf a node has stored, and which version its corosync has loaded."""
        if sender in self.said:
            self.said[sender] = replace(self.said[sender], file=message.config, running=message.running)
        if sender in self.peers:
            self.peers[sender] = replace(self.peers[sender], file=message.config, running=message.running)

    def on_duties_released(self, sender: NodeId) -> None:
        """Record that the sender's daemon has stopped permanently, so that state exchanges no longer wait for its Hello."""
        if sender in self.ring_nodes:
            self.said.pop(sender, None)
            self.unawaited.add(sender)
            self.freed.add(sender)

    def record_ability(self, sender: NodeId, message: Able) -> bool:
        """Record a member's `Able` message. Return True if the reason why the member is unable has changed."""
        if sender in self.said:
            self.said[sender] = replace(self.said[sender], unable=message.why, health=message.health)
        if sender not in self.peers:
            return False
        before = self.peers[sender]
        self.peers[sender] = replace(before, unable=message.why, unfenced=message.unfenced, health=message.health)
        return before.unable != message.why

    def inventory_of(self, node: NodeId) -> Inventory | None:
        """Return the node's newest inventory, or None if the node is neither in the view nor in the state exchange."""
        found = self.said.get(node) or self.peers.get(node)
        return found.inventory if found is not None else None

    def record_inventory(self, sender: NodeId, inventory: Inventory) -> None:
        """Record a node's new inventory of VM instances."""
        if sender in self.said:
            self.said[sender] = replace(self.said[sender], inventory=inventory)
        if sender in self.peers:
            self.peers[sender] = replace(self.peers[sender], inventory=inventory)

    def record_committed_config(self, committed: Committed) -> None:
        """Record a committed corosync.conf. View formation needs this record, because earlier Hellos name the previous file."""
        if self.committed is None or committed.config.version > self.committed.config.version:
            self.committed = committed

    def forget_withdrawn_config(self, config: ConfigId) -> None:
        """Forget a committed configuration that was withdrawn."""
        if self.committed is not None and self.committed.config == config:
            self.committed = None

    @property
    def starting(self) -> bool:
        """True if the cluster is starting: no node that sent a Hello in this state exchange was ever in a primary view."""
        return all(hello.epoch == NOWHERE for hello in self.said.values())

    @property
    def awaited(self) -> set[NodeId]:
        """The nodes whose Hello is still missing: members of the group, or at cluster startup any nodes of the ring."""
        there = {*self.here, *self.ring_nodes} if self.starting else {*self.here}
        return there - set(self.said) - self.unawaited

    @property
    def complete(self) -> bool:
        """True if a state exchange is in progress and all expected Hellos have arrived."""
        return self.open and not self.awaited and bool(self.accepted_hellos)

    @property
    def accepted_hellos(self) -> dict[NodeId, Hello]:
        """The Hellos of this round from which the view is formed.

        A daemon that is too old is left out. So is every daemon that accepts it, because that daemon forms another view.
        """
        if all(hello.protocol >= self.lowest_level for hello in self.said.values()):
            return self.said
        return {node: hello for node, hello in self.said.items() if hello.protocol >= REFUSES_SINCE}

    def close_state_exchange(self, now: Instant) -> Formed:
        """Form the view from the collected Hellos, and finish the state exchange."""
        accepted = self.accepted_hellos
        self.old_rounds = self.old_rounds + 1 if self._first_hello_is_refused else 0
        self.refused = {node: hello.protocol for node, hello in self.said.items() if node not in accepted}
        self._remove_lost_nodes(node for node in self.refused if self.is_member_or_pending(node))
        formed = form_view(accepted, self.ring, self.committed)
        formed = replace(formed, pending=formed.pending.difference(self.refused))
        if self.freed:
            kept = [each - self.freed for each in (formed.holders, formed.unattended, formed.pending)]
            formed = replace(formed, holders=kept[0], unattended=kept[1], pending=kept[2])
        self.said.clear()
        self.open = False
        self.peers = dict(formed.peers)
        self.pending = {node: self.pending.get(node, now) for node in formed.pending if node in self.ring_nodes}
        self._end_hopeless_quarantine()
        self.seen = dict.fromkeys(self.peers, now)
        self.declared.clear()
        self.rebooting = {node: at for node, at in self.rebooting.items() if node not in self.peers}
        self.epoch = formed.epoch
        self.formed_once = True
        self.recovery = max(self.recovery, formed.recovery)
        return formed

    def overdue_nodes(self, now: Instant, hello_ms: int, lease_ms: int | None, restart_ms: int) -> tuple[NodeId, ...]:
        """Return the nodes that must be declared absent, because their Hello, heartbeat or daemon restart is overdue."""
        found: set[NodeId] = set()
        if self.open and now >= self._hello_overdue_at(hello_ms):
            found |= {node for node in self.awaited if now >= self.spoke.get(node, self.round_since) + hello_ms}
        if lease_ms is not None and now >= min(self.seen.values(), default=now) + lease_ms:
            found |= {node for node in self.present if now >= self.seen.get(node, now) + lease_ms}
        found |= {node for node, since in self.pending.items() if now >= since + restart_ms and node not in self.members}
        return tuple(sorted(found - {self.me}))

    def hello_deadlines(self, hello_ms: int) -> list[Instant]:
        """Return the times at which a node may be declared absent because its Hello is missing."""
        return [self._hello_overdue_at(hello_ms), *(Instant(since + hello_ms) for since in self.spoke.values())]

    def _hello_overdue_at(self, hello_ms: int) -> Instant:
        """Return when a missing Hello is overdue. corosync may have held all of them back (daemon/ring/synchronisation)."""
        return Instant(max(self.round_since + hello_ms, self.own_hello_at + hello_ms // 4))

    def silence_deadlines(self, lease_ms: int, last: Instant) -> list[Instant]:
        """Return deadlines at which a silent peer can be declared absent. The result can omit some deadlines, but always
        includes the first deadline after `last`."""
        oldest = min(self.seen.values(), default=None)
        if oldest is not None and oldest + lease_ms > last and oldest != self.seen.get(self.me):
            return [Instant(oldest + lease_ms)]
        return [Instant(seen + lease_ms) for node, seen in self.seen.items() if node != self.me]

    def on_corosync_lost(self) -> None:
        """Clear the ring, the group, the round and the view, because corosync is gone."""
        self.ring = NO_RING
        self.ring_nodes = ()
        self.members = ()
        self.hung.clear()
        self.refused.clear()
        self.open = False
        self.sent = None
        self._reset_for_new_membership()
        self.down.clear()
        self.said.clear()
        self.peers.clear()
        self.pending.clear()
