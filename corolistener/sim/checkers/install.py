"""Checks that the first installation of the daemon does not disturb VMs that are already running (safety rule 13)."""

from corolistener.core.model.rows import Version
from corolistener.core.protocol.actions import SuspendVm
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.instances import original_name_of
from corolistener.sim.world.nodes import Daemon


class InstallChecker(VmRule):
    """Checks that a newly installed daemon does not suspend unknown VMs before it has had its first lease.

    A VM is unknown if it has never appeared in a ledger or in a daemon's report. No node can have adopted such a VM, so there
    is no reason to suspend it.

    - `new`: the daemons that started without a ledger on their disk.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.new: dict[NodeId, Daemon] = {}
        self.seen: dict[NodeId, Daemon] = {}
        self.told = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        world = self.world
        for node, daemon in world.daemons.items():
            if self.seen.get(node) is not daemon:
                self.seen[node] = daemon
                if world.machines[node].memory.version == Version():
                    self.new[node] = daemon
                else:
                    self.new.pop(node, None)
        told = world.told[self.told :]
        self.told = len(world.told)
        for _, node, what in told:
            if isinstance(what, SuspendVm) and (why := self._check_suspend_by_new_daemon(node, what)) is not None:
                return why
        return None

    def _check_suspend_by_new_daemon(self, node: NodeId, action: SuspendVm) -> str | None:
        world = self.world
        daemon = world.daemons.get(node)
        records = self.records
        instance = self.vm_world.nodes[node].hypervisor.instances.get(action.name)
        if daemon is None or daemon.asked or daemon.poisoned or self.new.get(node) is not daemon:
            return None
        if instance is None or records.leased.get(node) is daemon:
            return None
        image = original_name_of(instance.vm)
        unheard_of = image not in records.placed and (node, image) not in records.spoken
        if unheard_of and instance.running and instance.generation == 0:
            return f"node {node} suspends {action.name}, although the VM was never in any ledger: {action.reason.value}"
        return None
