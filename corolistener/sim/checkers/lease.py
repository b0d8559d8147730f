"""Checks the lease rule, on which all other rules depend (safety.md, "The argument", 1 and 2).

A node's lease is counted from its last confirmed heartbeat. A quorate view that excludes the node can only form after that
heartbeat. So the node's lease must expire at most one lease duration after such a view has formed.
"""

from corolistener.core.ledger import sync
from corolistener.core.membership import old_daemons
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon

SLACK_MS = 50
RENEWED_MS = 1500
"""The longest delay of a heartbeat, and the time until sim/checkers/health notices a fault."""


def _counts_as_lost(s: State, node: NodeId) -> bool:
    """Return whether this member lets the timeouts about a node run. It does not while an old daemon may have a lease."""
    return not s.group.is_member_or_pending(node) and not old_daemons.may_have_lease(s, node)


class LeaseChecker(Rule):
    """Checks that a node's lease expires soon enough once a quorate view has excluded the node.

    - `without`: for each excluded node, the time of the exclusion and the lease duration that the view assumes for the node.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.without: dict[NodeId, tuple[int, int]] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        self._record_excluded_nodes(able)
        for node, daemon in self.world.daemons.items():
            without = self.without.get(node)
            ends = daemon.pump.core.state.lease.ends
            if without is None or ends is None or Allowance.TWO_NODE.covers(accounts.uses_two_node(self.world)):
                continue
            if Allowance.CLOCK_STOOD.covers(self.world.machines[node].suspended):
                continue
            if ends <= daemon.now():
                continue  # a stalled daemon keeps its expired lease, for which `simulated_time_of` returns the present
            (since, lease_ms) = without
            until = self.world.simulated_time_of(node, ends)
            if until > since + lease_ms + SLACK_MS:
                return f"node {node} has a lease until {until} ms, although a quorate view excluded the node at {since} ms"
        return self._check_enough_lease_left(able) or self._check_no_hold_lapses_early(able)

    def _check_no_hold_lapses_early(self, able: dict[NodeId, State]) -> str | None:
        """Check that no member stops following a hold that lasts. It would miss a renewal (safety rule 49)."""
        health = self.records.health
        for member, s in able.items():
            for node, hold in s.fencing.holds.items():
                if not hold.lapsed or not health.is_in_working_majority(member) or self.world.machines[node].suspended:
                    continue
                if health.holds.is_holding(node):
                    return f"node {member} counts the hold of node {node} as lapsed, although that hold still runs"
        return None

    def _check_enough_lease_left(self, able: dict[NodeId, State]) -> str | None:
        """Check that the members of a working majority have most of their lease left. A lease must outlast a ring change."""
        health = self.records.health
        timing = self.world.options.timing
        for node, daemon in health.members.items() if health.steady_ms() > timing.lease_ms else ():
            s = able.get(node)
            if s is None or s.lease.ends is None or self.world.daemons[node] is not daemon or not s.quorate:
                continue
            left_ms = s.lease.ends - daemon.now()
            lease_ms = min(timing.lease_ms, daemon.config.timing.lease_ms)
            if left_ms < lease_ms - 2 * timing.heartbeat_ms - RENEWED_MS:
                return f"node {node} has only {left_ms} ms of its lease left, although its ring is healthy"
        return None

    def _record_excluded_nodes(self, able: dict[NodeId, State]) -> None:
        """Record in `without` which nodes the quorate view excludes. A view counts only after nodes with a majority of all
        votes have installed it."""
        seen = [s for s in able.values() if s.quorate and s.group.settled and s.me in s.group.peers]
        rings: dict[object, list[State]] = {}
        for s in seen:
            rings.setdefault(s.group.ring, []).append(s)
        every = accounts.current_voters(self.world)
        there = max(rings.values(), key=lambda line: every.total_votes_of([s.me for s in line]), default=[])
        totem = self.world.totem
        device = bool(there) and any(
            each.ring.id == there[0].group.ring and totem.arbiter.votes_for(each.ring) for each in totem.nodes.values()
        )
        for node in self.world.machines:
            missing = tuple(s.me for s in there if _counts_as_lost(s, node))
            if self._is_quorum_without(missing, device, node):
                self.without.setdefault(node, (self.world.heap.now, self._assumed_lease_ms(node, there)))
            else:
                self.without.pop(node, None)

    def _is_quorum_without(self, nodes: tuple[NodeId, ...], device: bool, node: NodeId) -> bool:
        """Return whether these nodes are a quorum without `node`. A vote gives nothing to a half that it has left behind."""
        daemon = self.world.daemons.get(node)
        out = sync.nodes_in_state(daemon.pump.core.state.replica.ledger, sync.OUT) if daemon is not None else frozenset()
        most = accounts.have_majority_with_device(
            nodes, device and not out.issuperset(nodes), accounts.current_voters(self.world)
        )
        return most and not accounts.have_too_few_in_sync(self.world, nodes)

    def _assumed_lease_ms(self, node: NodeId, there: list[State]) -> int:
        """Return the lease duration of `node` according to the newest ledger that any node in the set `there` has. If that
        ledger does not list the node, return the duration from the common settings."""
        newest = max((s.replica for s in there), key=lambda replica: replica.version, default=None)
        known = newest.ledger.known.get(node) if newest is not None else None
        return known.lease_ms if known is not None else self.world.options.timing.lease_ms


# -- Checks that other messages, from any node, never delay a heartbeat.


LATE_MS = 1000
"""The longest allowed delay of a heartbeat. A healthy ring needs a few ms, but a daemon with a backlog needs longer."""


class MessageChecker(Rule):
    """Checks that a healthy node receives its own heartbeats in time.

    - `well`: for each node, the time since which its ring and its daemon have been healthy.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.well: dict[NodeId, int] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        now = self.world.heap.now
        nodes = self.world.totem.nodes
        rings = {id(each.ring): each.ring for each in nodes.values()}
        whole = {key for key, ring in rings.items() if self._is_ring_delivering(ring)}
        for node, daemon in self.world.daemons.items():
            if node not in nodes or id(nodes[node].ring) not in whole or not self._is_daemon_healthy(node, daemon):
                self.well.pop(node, None)
                continue
            since = self.well.setdefault(node, now)
            sent = daemon.pump.core.state.lease.in_flight
            if sent is not None and min(now - since, daemon.now() - sent) > LATE_MS:
                return f"the heartbeat of node {node} is {daemon.now() - sent} ms late, although the ring is healthy"
        return None

    def _is_daemon_healthy(self, node: NodeId, daemon: Daemon) -> bool:
        """Return whether the daemon is healthy. If the ring is healthy too, only other messages can delay a heartbeat."""
        joined = daemon.connected and self.world.totem.nodes[node].joined
        # A daemon whose core has failed sends no heartbeats. Such daemons are checked in sim/checkers/broken.
        return daemon.responsive and joined and not daemon.queue and daemon.pump.broken is None

    def _is_ring_delivering(self, ring: Ring) -> bool:
        """Return whether the ring delivers messages to all its nodes."""
        nodes = self.world.totem.nodes
        return not ring.held and self.world.totem.is_ring_intact(ring) and not any(nodes[node].frozen for node in ring.nodes)
