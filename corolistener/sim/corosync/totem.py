"""A virtual corosync with rings, agreed order, CPG and quorum. It follows corosync 3.1.7 (its exec/cpg.c).

- All members of a ring receive messages in the same order. If a ring splits, its last messages may reach only the sender's
  partition.
- When a ring forms, the client first receives all leave events, then each join event, and finally the totem callback.
- Quorum events use a separate file descriptor, so they can arrive before or after the group events.
- A new ring's sequence number is 4 higher than the highest that its nodes have seen.
- Messages sent while a ring is broken are delivered in the next ring.
"""

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from corolistener.core.model.view import RingId
from corolistener.core.protocol.events import CorosyncConfigVersion, Departure, QuorumChanged, RingChanged
from corolistener.engine.transport import Heard
from corolistener.ids import NodeId
from corolistener.sim.corosync import votequorum
from corolistener.sim.corosync.disk_votes import DiskVotes
from corolistener.sim.corosync.process import Corosync
from corolistener.sim.corosync.qdevice import Arbiter
from corolistener.sim.corosync.rings import Item, Process, Ring, group_changed_event
from corolistener.sim.corosync.votequorum import Counting, FileRead
from corolistener.sim.heap import Chance, Heap

LOSS_MS = (3630, 2200, 4200)
MERGE_MS = (150, 50, 600)
LEAVE_MS = (60, 40, 90)
STIR_MS = (3000, 500, 7000)
LAG_MS = (1, 1, 3)
QUORUM_LAG_MS = (1, 0, 40)
UNSENT_MOST = 40
CROSSING = 0.3
DISTURBED = (1, 0, 9)
"""A range of random numbers that models how a node outside a ring disrupts the ring's formation. If a member can reach such a
node, the ring forms only if the drawn number is 0. Measured with corosync 3.1.7: two nodes had a ring for only 2 of 45 s while
a third node sent join requests to one of them every 1.2 s."""
SAMPLE = "debian"
"""The cluster name in the sample corosync.conf that Linux distributions install."""

Tell = Callable[[NodeId, list[Heard]], None]


class Totem:
    """The corosync processes of all nodes, and the network between them. `deaf` holds the pairs of nodes whose link is blocked.
    The two nodes of a pair are never in the same ring. If a third node can reach both, their rings are unstable."""

    def __init__(self, heap: Heap, chance: Chance, tell: Tell, refused: Callable[[NodeId], None]) -> None:
        self.heap = heap
        self.chance = chance
        self.tell = tell
        self.refused = refused
        self.nodes: dict[NodeId, Corosync] = {}
        self.parts: dict[NodeId, int] = {}  # the number of the network partition that each node is in
        self.deaf: set[frozenset[NodeId]] = set()
        self._restless = 0
        self.sequence: dict[NodeId, int] = {}
        self.narrow: dict[NodeId, int] = {}
        """For each node, the real maximum packet size of its network paths in bytes. A node has an entry only while corosync
        assumes a larger size."""
        self.clean: set[NodeId] = set()
        self.quorum_first = False
        self.late: dict[NodeId, int] = {}
        """For each node, the delay in ms with which corosync will tell the group about the next disconnect of the daemon."""
        self.arbiter = Arbiter(self.nodes, self.is_ring_intact, heap, chance, self._on_votes_changed)
        self.disk_votes = DiskVotes(self.nodes, heap, self._on_votes_changed)
        self.strangers: set[NodeId] = set()
        """Nodes that run with the corosync.conf of another cluster. These nodes can reach only each other."""
        self.older: set[NodeId] = set()
        """Nodes whose daemon cannot read hidden messages (`wire.ring.hide`)."""
        self.wake_keeper: Callable[[NodeId], None] = lambda node: None
        self.crossing = False
        """If True, the nodes' announcements of expected votes race the next time that they reload differing corosync.conf
        files."""

    # Node and network changes

    def start_corosync(self, node: NodeId, file: FileRead) -> None:
        """Start corosync. At first the node is alone in its ring."""
        seq = self.sequence[node] = self.sequence.get(node, 0) + 4
        votes = Counting.initial_state(node, file)
        self.nodes[node] = Corosync(Ring(RingId(seq, node), (node,), done={node: 0}, votes={node: votes}), votes)
        self.clean.discard(node)
        self.disk_votes.update_vote(node, (node,))
        self.update_rings()
        self.arbiter.schedule_reassignment(file.device)

    def stop_corosync(self, node: NodeId, clean: bool) -> None:
        """Stop corosync on this node. The other nodes detect a clean stop at once, without a timeout."""
        if (stopped := self.nodes.pop(node, None)) is not None:
            if clean:
                self.clean.add(node)
            self.wake_keeper(node)
            self.update_rings()
            self.arbiter.schedule_reassignment(stopped.file.device)

    def set_frozen(self, node: NodeId, frozen: bool) -> None:
        """Freeze or unfreeze corosync on this node."""
        if node in self.nodes:
            self.nodes[node].frozen = frozen
            self.update_rings()

    def cut(self, parts: Iterable[Iterable[NodeId]]) -> None:
        """Split the network into the given partitions. Nodes that are not listed are in partition 0."""
        self.parts = {node: number for number, part in enumerate(parts, 1) for node in part}
        self.update_rings()

    def set_blocked_links(self, pairs: Iterable[tuple[NodeId, NodeId]]) -> None:
        """Block the link between the nodes of each pair, which makes the rings unstable. If `pairs` is empty, unblock all
        links."""
        self.deaf = {frozenset(pair) for pair in pairs}
        self._restless += 1
        self._regroup_unstable_rings(self._restless)

    def _regroup_unstable_rings(self, turn: int) -> None:
        """Regroup the nodes into different rings. Repeat this as long as any link between two nodes is blocked."""
        if turn == self._restless:
            self.update_rings()
            if self.deaf:
                self._restless = turn + 1
                self.heap.after(self.chance.draw_between(*STIR_MS), lambda: self._regroup_unstable_rings(turn + 1))

    def stall_ring(self, ring: Ring) -> None:
        """Stall the ring, so that it delivers no messages."""
        ring.held = True

    def unstall_ring(self, ring: Ring) -> None:
        """Resume message delivery on a stalled ring, if it still exists."""
        ring.held = False
        self._resume_delivery(ring)

    def discover_path_mtu(self, node: NodeId) -> None:
        """Let corosync discover the real MTU of this node's paths."""
        self.narrow.pop(node, None)
        if node in self.nodes and (ring := self.nodes[node].ring).lost is not None and not self.narrow:
            ring.lost = None
            self._resume_delivery(ring)

    def clear_transport_faults(self) -> None:
        """Clear all transport faults: let corosync discover the MTU of all paths, and resume all stalled rings."""
        for node in list(self.narrow):
            self.discover_path_mtu(node)
        for corosync in self.nodes.values():
            if corosync.ring.held:
                self.unstall_ring(corosync.ring)

    def _resume_delivery(self, ring: Ring) -> None:
        if ring.limit is None:
            for node in ring.nodes:
                self.wake_keeper(node)
                for _ in range(len(ring.log) - ring.done[node]):
                    self._schedule_delivery(ring, node)

    def can_reach(self, node: NodeId, other: NodeId) -> bool:
        if (node in self.strangers) is not (other in self.strangers):
            return False
        if node != other and not self.arbiter.isolated.isdisjoint((node, other)):
            return False
        return self.parts.get(node, 0) == self.parts.get(other, 0) and frozenset((node, other)) not in self.deaf

    def _have_knet_link(self, node: NodeId, other: NodeId) -> bool:
        mine = self.nodes[node].file
        its = self.nodes[other].file
        return self.can_reach(node, other) and not mine.has_removed(other, its) and not its.has_removed(node, mine)

    def update_rings(self) -> None:
        """Update the rings after a node or network change: break rings that lost a member, and schedule new rings."""
        components = self._connected_components()
        of = {node: component for component in components for node in component}
        for ring in self._rings_of(self.nodes):
            whole = all(node in of and of[node] == of[ring.nodes[0]] and self._is_in_ring(node, ring) for node in ring.nodes)
            if whole and ring.limit is not None:
                self._restore_broken_ring(ring)
            elif not whole and ring.limit is None:
                self._break_ring(ring, of)
        for component in components:
            self._schedule_ring_formation(component)

    def _schedule_ring_formation(self, component: frozenset[NodeId]) -> None:
        """Schedule a new ring for these nodes if they have lost a member or are in different rings."""
        inside = self._rings_of(component)
        gone = {node for ring in inside for node in ring.nodes} - component
        if gone or len(inside) > 1:
            if gone and gone <= self.clean:
                delay = LEAVE_MS
            elif gone:
                delay = LOSS_MS
            else:
                delay = MERGE_MS
            self.heap.after(self.chance.draw_between(*delay), partial(self._try_to_form_ring, component))

    def _rings_of(self, nodes: Iterable[NodeId]) -> list[Ring]:
        """Return the current rings of these nodes, without duplicates."""
        return list(dict.fromkeys(self.nodes[node].ring for node in nodes))

    def _is_in_ring(self, node: NodeId, ring: Ring) -> bool:
        return node in self.nodes and self.nodes[node].ring is ring

    def _connected_components(self) -> list[frozenset[NodeId]]:
        """Split the nodes into fully connected sets that can form rings. With blocked links, the split varies over time."""
        awake = sorted(node for node, corosync in self.nodes.items() if not corosync.frozen)
        first = self._restless % len(awake) if self.deaf and awake else 0
        found: list[set[NodeId]] = []
        for node in awake[first:] + awake[:first]:
            for component in found:
                if all(self._have_knet_link(node, other) for other in component):
                    component.add(node)
                    break
            else:
                found.append({node})
        return [frozenset(component) for component in found]

    def _reaches_outside_node(self, component: frozenset[NodeId]) -> bool:
        """Return whether a node in this set can reach a node outside it. Always False for a single node, because its ring forms
        at once."""
        if len(component) == 1:
            return False
        outside = [node for node, corosync in self.nodes.items() if node not in component and not corosync.frozen]
        return any(self._have_knet_link(node, other) for node in component for other in outside)

    def _break_ring(self, ring: Ring, of: dict[NodeId, frozenset[NodeId]]) -> None:
        """Choose how many of the messages in flight each partition still receives. The number is the same for all its nodes."""
        limits: dict[frozenset[NodeId], int] = {}
        ring.limit = {}
        for node in ring.nodes:
            side = of.get(node, frozenset((node,)))
            if side not in limits:
                least = max(ring.done[other] for other in ring.nodes if other in side)
                limits[side] = self.chance.draw_between(len(ring.log), least, len(ring.log))
            ring.limit[node] = limits[side]

    def _restore_broken_ring(self, ring: Ring) -> None:
        """Restore a broken ring if the network has recovered before any node left the ring."""
        ring.limit = None
        self._resume_delivery(ring)
        for node in ring.nodes:
            self._flush_outbox(node)

    # Forming a ring

    def _try_to_form_ring(self, component: frozenset[NodeId]) -> None:
        if component not in self._connected_components() or (
            self._reaches_outside_node(component) and self.chance.draw_between(*DISTURBED)
        ):
            return
        former = self._rings_of(component)
        if len(former) == 1 and set(former[0].nodes) == component:
            return
        newest = max(self.nodes[node].file.version for node in component)
        stale = [n for n in sorted(component) if self.nodes[n].alone and self.nodes[n].file.version < newest]
        if stale and len(component) > 1:
            for node in stale:
                self.stop_corosync(node, clean=True)
                self.refused(node)
            return
        self._install_new_ring(component, former)

    def _install_new_ring(self, component: frozenset[NodeId], former: list[Ring]) -> None:
        """Move these nodes from their `former` rings into one new ring."""
        nodes = tuple(sorted(component))
        seq = max(self.sequence[node] for node in nodes) + 4
        ring = Ring(RingId(seq, nodes[0]), nodes, done=dict.fromkeys(nodes, 0))
        sides = self._close_former_rings(former, nodes)
        everybody = sorted({each for side in sides for each in self.nodes[side[0]].processes if each[0] in side})
        gone = {node for old in former for node in old.nodes} - component
        ring.votes = {node: self.nodes[node].votes for node in nodes}
        for node, each in ring.votes.items():
            each.casts = each.casts and each.file.arbiter
            self.disk_votes.update_vote(node, nodes)
        self.arbiter.on_ring_formed(ring, former)
        votequorum.on_ring_formed(ring.votes, bool(gone) and gone <= self.clean)
        for side in sides:
            for node in side:
                self._move_node_into_ring(node, ring, set(side), everybody)
        for node in nodes:
            self._flush_outbox(node)
        self.heap.after(votequorum.WINDOW_MS, partial(self._apply_last_man_standing, ring))

    def _close_former_rings(self, former: list[Ring], nodes: tuple[NodeId, ...]) -> list[list[NodeId]]:
        """End the `former` rings and deliver their last messages. Returns `nodes`, grouped by their former ring."""
        for old in former:
            if old.limit is None:
                old.limit = dict.fromkeys(old.nodes, len(old.log))
        sides = [[n for n in nodes if self.nodes[n].ring is old] for old in former]
        for old, side in zip(former, sides, strict=True):
            self._deliver_remaining_messages(old, side)
        return sides

    def _deliver_remaining_messages(self, ring: Ring, side: list[NodeId]) -> None:
        """Deliver an old ring's remaining messages to the partition `side`, including all messages that its nodes have sent."""
        assert ring.limit is not None
        upto = max(*(ring.done[node] for node in side), *(ring.limit[node] for node in side))
        for node in side:
            for index in range(ring.done[node], len(ring.log)):
                if index < upto or ring.log[index].node in side:
                    self._deliver_item(node, ring.log[index])

    def _move_node_into_ring(self, node: NodeId, ring: Ring, side: set[NodeId], everybody: list[Process]) -> None:
        corosync = self.nodes[node]
        corosync.batch = None
        corosync.ring = ring
        self.wake_keeper(node)
        corosync.alone = corosync.alone and len(ring.nodes) == 1
        self.sequence[node] = ring.id.seq
        events: list[Heard] = []
        left = sorted(each for each in corosync.processes if each[0] not in side)
        members = corosync.processes - set(left)
        if left:
            events.append(group_changed_event(members, (), tuple((n, Departure.NODEDOWN) for n, _ in left)))
        for other in everybody:
            if other not in members:
                members |= {other}
                events.append(group_changed_event(members, (other[0],), ()))
        corosync.processes = members
        events.append(RingChanged(ring.id, ring.nodes))
        if self.quorum_first or self.chance.happens(0.3):
            self._send_quorum_events(node, 0)
        else:
            self._send_quorum_events(node, self.chance.draw_between(*QUORUM_LAG_MS))
        if corosync.joined:
            self._send_events_to_client(node, events, self.chance.draw_between(*LAG_MS))

    # Messages

    def connect_daemon(self, node: NodeId, pid: int) -> None:
        """Connect a daemon to its corosync, and join it to the CPG group."""
        self.nodes[node].told = None
        self.nodes[node].pid = pid
        self._send_quorum_events(node, 0)
        self._submit_item(node, Item(node, life=self.nodes[node].life, pid=pid))

    def inject_item(self, item: Item) -> None:
        """Inject a join, a leave or a message into the group on behalf of a process other than the daemon."""
        if item.node in self.nodes:
            self._submit_item(item.node, item)

    def disconnect_daemon(self, node: NodeId, reason: Departure) -> None:
        """Handle a daemon's disconnect from its corosync."""
        corosync = self.nodes.get(node)
        if corosync is None:
            return
        corosync.joined = False
        corosync.life += 1
        corosync.told = None
        gone = Item(node, reason=reason, pid=corosync.pid)
        self.heap.after(self.late.pop(node), partial(self.inject_item, gone)) if node in self.late else self._submit_item(
            node, gone
        )

    def multicast_message(self, node: NodeId, data: bytes) -> bool:
        """Send a message to the group. Returns False if corosync is not accepting messages."""
        corosync = self.nodes.get(node)
        if corosync is None:
            return True
        if len(corosync.outbox) >= UNSENT_MOST or (corosync.outbox and self.chance.happens(0.2)):
            return False
        self._submit_item(node, Item(node, data, pid=corosync.pid))
        return True

    def _submit_item(self, node: NodeId, item: Item) -> None:
        corosync = self.nodes[node]
        if corosync.ring.limit is not None or corosync.frozen:
            corosync.outbox.append(item)
            return
        corosync.ring.log.append(item)
        if (
            node in self.narrow
            and corosync.ring.lost is None
            and corosync.ring.packet_size(node, corosync.pid) > self.narrow[node]
        ):
            corosync.ring.lost = len(corosync.ring.log) - 1
        for other in corosync.ring.nodes:
            self._schedule_delivery(corosync.ring, other)

    def _flush_outbox(self, node: NodeId) -> None:
        if node not in self.nodes:
            return
        waiting, self.nodes[node].outbox = self.nodes[node].outbox, deque()
        for item in waiting:
            self._submit_item(node, item)

    def _schedule_delivery(self, ring: Ring, node: NodeId) -> None:
        corosync = self.nodes.get(node)
        if corosync is not None:
            due = max(corosync.deliver_due, corosync.news_due, self.heap.now + self.chance.draw_between(*LAG_MS))
            if corosync.batch is not None and due == corosync.deliver_due:
                corosync.batch.append(None)
                return
            corosync.batch = [None]
            corosync.deliver_due = due
            self.heap.at(due, partial(self._deliver_batch, ring, node, corosync.batch))

    def _deliver_batch(self, ring: Ring, node: NodeId, batch: list[None]) -> None:
        """Deliver all messages, joins and leaves that are due at the same time in one call, as the real corosync does."""
        corosync = self.nodes.get(node)
        if corosync is None:
            return
        if corosync.batch is batch:
            corosync.batch = None
        if corosync.ring is not ring or corosync.frozen:
            return
        first = ring.done[node]
        upto = ring.deliverable_up_to if ring.limit is None else ring.limit[node]
        events: list[Heard] = []
        for item in ring.log[first : min(first + len(batch), upto)]:
            events += self._receive_item(node, item)
        if events:
            self._send_events_to_client(node, events, 0)

    def _deliver_item(self, node: NodeId, item: Item) -> None:
        """Deliver one message, join event or leave event to a node's corosync and to its client."""
        if events := self._receive_item(node, item):
            self._send_events_to_client(node, events, 0)

    def _receive_item(self, node: NodeId, item: Item) -> list[Heard]:
        """Deliver one message, join event or leave event to a node's corosync. Returns the events for corosync's client."""
        corosync = self.nodes[node]
        corosync.ring.done[node] += 1
        events: list[Heard] = []
        if item.data is not None:
            events = [item.read_as_older_daemon() if node in self.older else item.decode_once()]
        elif item.reason is None:
            corosync.processes.add((item.node, item.pid))
            events = [group_changed_event(corosync.processes, (item.node,), ())]
            if item.node == node and item.life == corosync.life:
                corosync.joined = True
                events.append(RingChanged(corosync.ring.id, corosync.ring.nodes))
        elif (item.node, item.pid) in corosync.processes:
            corosync.processes.discard((item.node, item.pid))
            events = [group_changed_event(corosync.processes, (), ((item.node, item.reason),))]
        return events if corosync.joined else []

    def _send_events_to_client(self, node: NodeId, events: list[Heard], lag: int) -> None:
        """Send events to the client after `lag` ms. CPG events keep their order."""
        corosync = self.nodes[node]
        corosync.news_due = max(corosync.news_due, self.heap.now + lag)
        if not corosync.news and corosync.news_due == self.heap.now:
            self.tell(node, events)
            return
        life = corosync.life

        def deliver_events() -> None:
            corosync.news -= 1
            if self.nodes.get(node) is corosync and corosync.life == life:
                self.tell(node, events)

        corosync.news += 1
        self.heap.at(corosync.news_due, deliver_events)

    # Quorum

    def is_quorate(self, node: NodeId) -> bool:
        return votequorum.is_quorate(self.nodes[node].ring.votes, node)

    def _on_votes_changed(self, node: NodeId) -> None:
        if node in self.nodes:
            self._send_quorum_events(node, 0)

    def _apply_last_man_standing(self, ring: Ring) -> None:
        """Lower the expected votes to the ring's total votes. Called when last_man_standing_window has passed in a new ring."""
        if self.is_ring_intact(ring) and votequorum.apply_last_man_standing(ring.votes):
            for node in ring.votes:
                self._on_votes_changed(node)

    def is_ring_intact(self, ring: Ring) -> bool:
        """Return whether the ring is intact and none of its nodes has left."""
        nodes = self.nodes
        return ring.limit is None and all(node in nodes and nodes[node].ring is ring for node in ring.nodes)

    def set_expected_votes(self, node: NodeId, votes: int) -> bool:
        """Set the expected votes of this node's ring (`corosync-quorumtool -e`). Returns False if votequorum refuses."""
        ring = self.nodes[node].ring if node in self.nodes else None
        if ring is None or not self.is_ring_intact(ring) or not votequorum.set_expected_votes(ring.votes, votes):
            return False
        for other in ring.votes:
            self._send_quorum_events(other, 1)
        return True

    def cancel_wait_for_all(self, node: NodeId) -> None:
        """End wait_for_all in this node's ring. votequorum waits again if the ring has no quorum even then."""
        ring = self.nodes[node].ring if node in self.nodes else None
        if ring is not None and self.is_ring_intact(ring):
            for other, each in ring.votes.items():
                each.waits = each.waits and votequorum.total_votes(ring.votes) < votequorum.votes_needed(ring.votes, other)
                self._send_quorum_events(other, 1)

    def _send_quorum_events(self, node: NodeId, lag: int) -> None:
        corosync = self.nodes[node]
        life = self.nodes[node].life

        def send_votes_or_quorum(votes: bool) -> None:
            if self.nodes.get(node) is not corosync or corosync.life != life:
                return
            if votes:
                counted = votequorum.votes_counted_event(corosync.ring.votes, node)
                if counted != corosync.told:
                    corosync.told = counted
                    self.tell(node, [counted])
            else:
                if corosync.told is not None and corosync.told.device:
                    corosync.told = None
                self.tell(node, [QuorumChanged(corosync.ring.id, self.is_quorate(node))])

        if lag:
            self.heap.after(lag, lambda: send_votes_or_quorum(False))
        else:
            send_votes_or_quorum(False)
        self.heap.after(lag + self.chance.draw_between(3, 1, 20), lambda: send_votes_or_quorum(True))

    def reload_config(self, node: NodeId, read: Callable[[NodeId], FileRead]) -> None:
        """Reload corosync.conf on all nodes of the ring. If the files differ, the announcements of expected votes can race."""
        ring = self.nodes[node].ring
        votes = {other: each for other, each in ring.votes.items() if self._is_in_ring(other, ring)}
        files = {other: read(other)._replace(cluster=each.file.cluster) for other, each in votes.items()}
        differ = votequorum.expected_votes_differ(votes, files)
        crossing = differ and (self.crossing or self.chance.happens(CROSSING))
        self.crossing = self.crossing and not crossing
        votequorum.reload_config(votes, files, crossing)
        for other in votes:
            self._send_quorum_events(other, 1)
            self.tell(other, [self.running_config_event(other)])

    def running_config_event(self, node: NodeId) -> CorosyncConfigVersion:
        """Return the version, cluster name and addresses that this node's corosync reports."""
        file = self.nodes[node].file
        return CorosyncConfigVersion(
            file.version, file.cluster, node, (f"172.31.224.{node}",) if node not in self.strangers else ("127.0.0.1",)
        )
