"""Checks that no fence agent switches off a machine that is still booting after a cold start of the cluster.

The checker keeps its own record of the nodes seen since the cold start, and resets the record when all machines are off. A node
counts as seen once its daemon has run or has appeared in another daemon's group.
"""

from corolistener.core.protocol.actions import Fence, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.machines import Machine

SLACK_MS = 100
"""Tolerance for the drift of clocks, in ms."""


class StartChecker(VmRule):
    """Checks fencing after a cold start.

    - `seen`: the nodes whose daemon has been seen since the cold start.
    - `begun`: the time in ms at which the first node got a lease after the cold start.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.seen: set[NodeId] = set()
        self.begun: int | None = None

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Record newly seen nodes and the time of the first lease. The call is cheap once all nodes have been seen."""
        machines = self.world.machines
        daemons = self.world.daemons
        if not any(machine.powered for machine in machines.values()):
            self.seen = set()
            self.begun = None
            return None
        if len(self.seen) == len(machines) and self.begun is not None:
            return None
        for node, daemon in daemons.items():
            s = daemon.pump.core.state
            self.seen |= {node, *s.group.peers, *s.group.here}
            if self.begun is None and s.lease.ends is not None:
                self.begun = self.world.heap.now
        return None

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        return self._check_fence_not_too_early(machine.id, action.node) if isinstance(action, Fence) else None

    def _check_fence_not_too_early(self, by: NodeId, node: NodeId) -> str | None:
        """Return a violation if it is too early for the node `by` to fence `node`; otherwise None."""
        machine = self.world.machines[node]
        grace_ms = self.world.options.timing.start_grace_ms
        if node in self.vm_world.to_fence:
            return None  # no grace period applies to a fence that an operator requested
        if not machine.powered or not machine.booting or node in self.seen:
            return None
        passed = self.world.heap.now - (self.begun if self.begun is not None else self.world.heap.now)
        if passed + SLACK_MS < grace_ms:
            return f"node {by} fenced node {node} while it was booting, only {passed} ms after the cluster started"
        corosync = self.world.totem.nodes.get(by)  # knet links are not simulated, so only the ring shows a sign of life
        if corosync is not None and node in corosync.ring.nodes and not corosync.news and passed + SLACK_MS < 5 * grace_ms:
            return f"node {by} fenced node {node} too early: its corosync had started"  # so 5 times the grace period applies
        return None
