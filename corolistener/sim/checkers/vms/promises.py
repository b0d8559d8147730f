"""Checks two rules about VM starts (safety.md, "Promises" and "Moves").

A daemon must not run a VM after reporting that it has stopped trying to start the VM. A migration target must not run a VM
before the migration is complete.
"""

from typing import TYPE_CHECKING

from corolistener.core.model.reports import Inventory
from corolistener.core.protocol.actions import ResumeVm, StartVm
from corolistener.ids import NodeId
from corolistener.sim.machine.vm_jobs import name_of

if TYPE_CHECKING:
    from corolistener.sim.world.world import Daemon, World


class Promises:
    """Checks VM starts against the last inventory (list of instances) that each daemon sent. After a daemon restart, the
    inventory of the previous process no longer applies."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.told: dict[NodeId, tuple[Daemon, Inventory]] = {}

    def said(self, node: NodeId, message: Inventory) -> None:
        self.told[node] = self.world.daemons[node], message

    def broken(self, node: NodeId, action: StartVm | ResumeVm) -> str | None:
        """Return why this action is forbidden on this node, or None."""
        name, what = name_of(action), f"{type(action).__name__}({name_of(action)}) on node {node}"
        daemon, vm_world = self.world.daemons[node], self.world.vm_world
        instance = vm_world.nodes[node].hypervisor.instances.get(name) if vm_world is not None else None
        if isinstance(action, ResumeVm) and instance is not None and instance.arriving:
            return f"{what}, although the VM's incoming migration is incomplete"
        speaker, message = self.told.get(node, (None, Inventory()))
        row = daemon.pump.core.state.replica.ledger.placements.get(name)
        given_up = [each.given_up for each in message.troubles if each.name == name and each.given_up]
        if speaker is daemon and row is not None and row.node == node and row.generation in given_up:
            return f"{what}, although the node has given up starting the VM in generation {row.generation}"
        return None
