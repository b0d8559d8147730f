"""Checks that other messages, from any node, never delay a heartbeat."""

from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.world.nodes import Daemon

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
        now, nodes = self.world.heap.now, self.world.totem.nodes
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
