"""Checks that the manager gets no chance to relocate VMs while the cluster does that."""

from corolistener.core.protocol.actions import Lock
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import VmRule


class ManagerChecker(VmRule):
    """VMmanager may start as soon as the service lock exists, and relocates VMs if the relocated lock is missing then."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        serving = self.world.options.serving
        if not serving.told or serving.relocates:
            return None
        both = next((node for node, machine in self.world.machines.items() if machine.locks == {Lock.SERVICE}), None)
        return None if both is None else f"the manager may start on node {both} and relocate VMs, as the cluster does"
