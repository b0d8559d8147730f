"""Checks nodes whose core has raised an exception. On such a node, the VMs must stay suspended, and the watchdog must not reset
the node (safety rule 10)."""

from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule

SETTLED_MS = 3000
"""The time limit in ms for a node to confirm that all its VMs are suspended. It is shorter than the watchdog timeout."""


class BrokenChecker(VmRule):
    """Checks broken daemons, that is, daemons whose core has raised an exception.

    - `calm`: for each node, the start of the current period in which the broken daemon is responsive and no VM runs on the
      node. A service that survives its kills ends the period, because only a reset stops it (safety rule 4).
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.calm: dict[NodeId, int] = {}
        self.heard = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        world = self.world
        vm_world = self.vm_world
        told = world.told[self.heard :]
        self.heard = len(world.told)
        for when, node, what in told:
            if what == "the watchdog bites" and node in self.calm and when - self.calm[node] > SETTLED_MS:
                return f"the watchdog reset broken node {node}, although its VMs were suspended since {self.calm[node]} ms"
        for node, at in vm_world.nodes.items():
            daemon = world.daemons.get(node)
            broken = daemon is not None and daemon.poisoned and daemon.responsive and daemon.pump.broken is not None
            reached = at.hypervisor.listener is not None and not at.hypervisor.frozen and not at.hypervisor.jobs
            if broken and reached and not self._service_survives_kills(node) and not vm_world.executions.running_on(node):
                self.calm.setdefault(node, world.heap.now)
            else:
                self.calm.pop(node, None)
        return None

    def _service_survives_kills(self, node: NodeId) -> bool:
        machine = self.world.machines[node]
        return machine.failing_kills > 0 and (machine.service or machine.primary)
