"""Checks that a view has one master and one cloud IP, and that the cores know what their machines hold."""

from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import Lock
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.checkers.health import can_serve_unhindered
from corolistener.sim.checkers.rule import Rule, VmRule


class MasterChecker(Rule):
    """Checks the master's role and its duties."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        return self._check_one_acting_master(able) or self._check_duties_match_machine(able) or self._check_one_cloud_ip(able)

    def _check_one_acting_master(self, able: dict[NodeId, State]) -> str | None:
        """Check that at most one member of a view acts as master. When two partitions merge, each may keep its master until the
        new view is formed."""
        acting: dict[object, NodeId] = {}
        for node, s in able.items():
            if s.role.acting and s.group.settled:
                if s.group.ring in acting:
                    return f"nodes {acting[s.group.ring]} and {node} both act as master in ring {s.group.ring}"
                acting[s.group.ring] = node
        return None

    def _check_duties_match_machine(self, able: dict[NodeId, State]) -> str | None:
        """Check that the core's record of the cloud IP and the service matches their real state on the machine.

        They may differ while an action on the cloud IP or the service is in flight or waits for its retry. After a restart,
        they may differ until the daemon has read the real state, because actions of the old process may have completed since.
        """
        for node, s in able.items():
            machine = self.world.machines[node]
            duties = s.duties
            if node in self.records.back and self.world.heap.now - self.records.back[node] < LIMIT_MS[Allowance.COMING_BACK]:
                continue
            for duty, fact in ((duties.address, machine.address), (duties.service, machine.service)):
                if duty.had is fact or duty.name.value in machine.ailments.died:  # sim/checkers/duties limits the latter
                    continue
                if duty.ticket is None and not duty.found and duty.had is not None:
                    return f"node {node}: {duty.name.value} is {fact}, but the core has recorded {duty.had}"
                if can_serve_unhindered(self.world, machine):
                    self.records.allowances.record_use(Allowance.DUTY_UNKNOWN, node, duty.name.value)
        return None

    def _check_one_cloud_ip(self, able: dict[NodeId, State]) -> str | None:
        """Check that at most one node of a view has the cloud IP.

        A node that is still trying to remove the address is not counted. The removal can take long: if another program keeps
        adding the address, the node retries with a back-off. A node outside a quorate view is not counted either.
        """
        holders: dict[object, NodeId] = {}
        for node, s in able.items():
            duty = s.duties.address
            if not self.world.machines[node].address:
                continue
            removes = duty.had is None and not duty.toward
            if removes or s.mode is Mode.ADOPTING or not s.quorum.quorate or not s.group.settled:
                self.records.allowances.record_use(Allowance.ADDRESS_KEPT, node, "the cloud IP")
                continue
            if s.group.ring in holders:
                return f"nodes {holders[s.group.ring]} and {node} both have the cloud IP in ring {s.group.ring}"
            holders[s.group.ring] = node
        return None


# -- Checks that the manager gets no chance to relocate VMs while the cluster does that.


class ManagerChecker(VmRule):
    """VMmanager may start as soon as the service lock exists, and relocates VMs if the relocated lock is missing then."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        serving = self.world.options.serving
        if not serving.told or serving.relocates:
            return None
        both = next((node for node, machine in self.world.machines.items() if machine.locks == {Lock.SERVICE}), None)
        return None if both is None else f"the manager may start on node {both} and relocate VMs, as the cluster does"
