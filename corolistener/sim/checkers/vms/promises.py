"""Checks two rules about VM starts (core/vms/failures; moves.md, "Moves").

A daemon must not run a VM after reporting that it has stopped trying to start the VM. A migration target must not run a VM
before the migration is complete.
"""

from corolistener.core.model.reports import Inventory, InventoryChange
from corolistener.core.protocol.actions import ResumeVm, StartVm, TicketedAction
from corolistener.core.protocol.messages import Message
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.vm_jobs import vm_name_of
from corolistener.sim.world.nodes import Daemon


class Promises(VmRule):
    """Checks VM starts against the last inventory (list of instances) that each daemon sent. After a daemon restart, the
    inventory of the previous process no longer applies."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.told: dict[NodeId, tuple[Daemon, Inventory]] = {}

    def check_message_sent(self, node: NodeId, message: Message) -> None:
        if isinstance(message, Inventory):
            self.told[node] = self.world.daemons[node], message
        elif isinstance(message, InventoryChange):  # it has all troubles
            self.told[node] = self.world.daemons[node], message.inventory

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if not isinstance(action, StartVm | ResumeVm):
            return None
        node = machine.id
        name = vm_name_of(action)
        what = f"{type(action).__name__}({vm_name_of(action)}) on node {node}"
        daemon = self.world.daemons[node]
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        if isinstance(action, ResumeVm) and instance is not None and instance.arriving:
            return f"{what}, although the VM's incoming migration is incomplete"
        speaker, message = self.told.get(node, (None, Inventory()))
        row = daemon.pump.core.state.replica.ledger.placements.get(name)
        given_up = [each.given_up for each in message.troubles if each.name == name and each.given_up]
        if speaker is daemon and row is not None and row.node == node and row.generation in given_up:
            return f"{what}, although the node has given up starting the VM in generation {row.generation}"
        return None
