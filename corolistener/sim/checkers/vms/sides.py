"""Tracks the sides of a cluster: which daemons have a quorum together, and from when they may take over from the others.

The answers come from the simulated machines and their disks. They do not depend on what a core believes.
"""

from collections.abc import Collection

from corolistener.ids import NodeId
from corolistener.sim.checkers.health import MET_MS
from corolistener.sim.corosync.totem import LOSS_MS
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.world import World

Side = dict[NodeId, Daemon]
SLACK_MS = 500
"""Tolerance for the drift of clocks, and for the interval between two looks."""


class Sides:
    """A side is the set of running daemons in an intact ring with a quorum. With two_node, there may be two.

    - `now`: the current sides. `since`: when they last changed.
    - `quorate_at`: the last time at which a side existed, or a ring had the votes although daemons were missing.
    - `served`, `lacked`: for each node, the last time at which it was in a side, and at which it was in none.
    - `awaited`: the nodes that have been absent since a quorum returned, each with the end of its grace.
    - `unplugged`: for each node, the last time at which its public link was dead.
    - `unopposed`: the nodes that got the disk's vote with a dead public link, while all others were off (safety rule 41).
    - `deserted`: the nodes that have lost their quorum only because other daemons were asked to leave.
    - `paused_at`: for each node, the last time at which its daemon was paused.
    - `hung_at`: the same for its corosync, which then reports no loss of the quorum.
    - `paused_since`, `woke_at`: the pause of each daemon that may not have read the events of that time yet.
    - `trusted`: for each node, until when the daemons of its ring may believe that its daemon runs.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.now: list[Side] = []
        self.since = 0
        self.quorate_at = 0
        self.served: dict[NodeId, int] = {}
        self.lacked: dict[NodeId, int] = {}
        self.awaited: dict[NodeId, int] = {}
        self.unplugged: dict[NodeId, int] = {}
        self.unopposed: set[NodeId] = set()
        self.deserted: set[NodeId] = set()
        self.paused_at: dict[NodeId, int] = {}
        self.woke_at: dict[NodeId, int] = {}
        self.hung_at: dict[NodeId, int] = {}
        self.paused_since: dict[NodeId, int] = {}
        self.trusted: dict[NodeId, int] = {}

    def update_records(self) -> None:
        """Update all records."""
        world = self.world
        now = self.world.heap.now
        self._record_dead_links(now)
        self._forget_ended_pauses(now)
        self._record_daemon_states(now)
        found = self._find_sides()
        if found != self.now:
            self._on_sides_changed(found)
        self.lacked |= {node: now for node in world.machines if not self.is_in_a_side(node)}
        if found or any(
            accounts.is_in_intact_majority_ring(world, node, accounts.current_voters(world)) for node in world.totem.nodes
        ):
            self.quorate_at = now
        if now >= self.since + MET_MS:
            self.served |= {node: now for side in found for node in side}

    def _record_dead_links(self, now: int) -> None:
        """Record the dead public links. Forget those that have worked for a lease, once all nodes are together again."""
        world = self.world
        self.unplugged |= {node: now for node, machine in world.machines.items() if machine.ailments.unplugged}
        if any(len(side) == len(world.machines) for side in self.now):
            proven_at = now - world.options.timing.lease_ms + SLACK_MS
            self.unplugged = {node: at for node, at in self.unplugged.items() if at > proven_at}

    def _forget_ended_pauses(self, now: int) -> None:
        for node in list(self.paused_since):
            daemon = self.world.daemons.get(node)
            if daemon is not None and daemon.paused:
                self.woke_at.pop(node, None)
            elif now > self.woke_at.setdefault(node, now) + SLACK_MS:
                del self.paused_since[node]
                del self.woke_at[node]

    def _record_daemon_states(self, now: int) -> None:
        """Record which daemons are paused or have a frozen corosync, and until when their rings may trust them. Only a lease's
        end reveals a paused daemon. An intact ring reports a dead daemon at once."""
        world = self.world
        for node, corosync in world.totem.nodes.items():
            if corosync.frozen:
                self.hung_at[node] = now
            if self._is_daemon_working(node):
                self.trusted[node] = now + world.options.timing.lease_ms + SLACK_MS
            elif node in world.daemons and world.daemons[node].paused:
                self.paused_at[node] = now
                self.paused_since.setdefault(node, now)
            elif world.totem.is_ring_intact(corosync.ring):
                self.trusted[node] = min(self.trusted.get(node, 0), now + SLACK_MS)

    def is_master_misled(self, master: NodeId, lost: NodeId) -> bool:
        """Return whether the master would have a side without `lost`, but for a failed daemon that it cannot know of yet."""
        now = self.world.heap.now
        if not self._is_daemon_working(master) or self.is_in_a_side(master) or now < self.awaited.get(lost, 0):
            return False
        ring = self.world.totem.nodes[master].ring
        informed_at = self.paused_since.get(master, now)
        group = [node for node in ring.nodes if node != lost and informed_at <= self.trusted.get(node, 0)]
        group.sort(key=self._is_daemon_working, reverse=True)  # `_is_quorate` asks the first node's corosync, which must exist
        return not all(map(self._is_daemon_working, group)) and self._is_quorate(group)

    def _find_sides(self) -> list[Side]:
        world = self.world
        rings = filter(world.totem.is_ring_intact, dict.fromkeys(corosync.ring for corosync in world.totem.nodes.values()))
        groups = ({node: world.daemons[node] for node in ring.nodes if self._is_daemon_working(node)} for ring in rings)
        return [group for group in groups if self._is_quorate(group)]

    def _is_daemon_working(self, node: NodeId) -> bool:
        daemon = self.world.daemons.get(node)
        return daemon is not None and daemon.responsive and daemon.connected and node not in self.world.totem.strangers

    def _is_quorate(self, group: Collection[NodeId]) -> bool:
        """Return whether these daemons have the votes, or are all the nodes in sync."""
        world = self.world
        first = next(iter(group), None)
        if first is None:
            return False
        if accounts.include_all_nodes_in_sync(world, group, first):
            return True
        if accounts.have_too_few_in_sync(world, group):
            return False
        if any(world.machines[node].memory.abstains for node in group) and not accounts.have_majority(world, group):
            return False  # the other half may have gone on alone (safety rule 44)
        device = world.totem.arbiter.votes_for(world.totem.nodes[first].ring)
        votes = accounts.have_majority_with_device(tuple(group), device, accounts.current_voters(world)) or accounts.is_durable(
            world, group, first
        )
        return world.totem.is_quorate(first) and (votes or accounts.uses_two_node(world))

    def _on_sides_changed(self, found: list[Side]) -> None:
        world = self.world
        now = self.world.heap.now
        timing = self.world.options.timing
        members = {node for side in found for node in side}
        awake_at = min((self.paused_at.get(node, 0) for node in members), default=0)  # a paused daemon sees no outage
        hung_at = max((self.hung_at.get(node, 0) for node in members), default=0)  # one member's memory is enough
        if found and not self.now and now > max(self.quorate_at, awake_at, hung_at) + timing.lease_ms + LOSS_MS[2] + MET_MS:
            self.awaited = dict.fromkeys(world.machines, now + timing.start_grace_ms - SLACK_MS)
        self.awaited = {node: until for node, until in self.awaited.items() if node not in members}
        for side in self.now:
            self.deserted |= self._nodes_left_behind(side)
        self.deserted -= members
        self.unopposed = self._unopposed_nodes(members)
        self.now = found
        self.since = now

    def _unopposed_nodes(self, members: set[NodeId]) -> set[NodeId]:
        machines = self.world.machines
        disk = self.world.options.disk
        if disk is None or not disk.arbiter or any(machines[node].powered for node in machines.keys() - members):
            return set()
        return {node for node in members if machines[node].ailments.unplugged}

    def _nodes_left_behind(self, side: Side) -> set[NodeId]:
        """Return the rest of a side if its only change is that daemons have left on request; otherwise no node."""
        left = {node for node, daemon in side.items() if daemon.asked and daemon.left}
        rest = side.keys() - left
        intact = all(self._is_daemon_working(node) and self.world.totem.can_reach(node, min(rest)) for node in rest)
        return rest if left and intact else set()

    def is_in_a_side(self, node: NodeId) -> bool:
        return any(node in side for side in self.now)

    def outage_ms(self, node: NodeId) -> int:
        """Return how long the node has been without a quorum. A side that has lasted only a moment does not end the outage."""
        return self.world.heap.now - self.served.get(node, 0)

    def possible_successors(self, node: NodeId) -> list[NodeId]:
        """Return the other nodes that have a quorum and a network, and need not wait for this node any longer."""
        if self.world.heap.now < self.awaited.get(node, 0):
            return []
        return [other for side in self.now if self._has_network(side) for other in side if other != node]

    def _has_network(self, side: Side) -> bool:
        """Return False for a half whose public links are all dead, or have come back within `start_grace_ms`."""
        world = self.world
        if accounts.is_durable(world, side, next(iter(side))) or side.keys() <= self.unopposed:
            return True
        settled_at = world.heap.now - world.options.timing.start_grace_ms + SLACK_MS
        return any(self.unplugged.get(node, settled_at - 1) < min(settled_at, world.heap.now) for node in side)
