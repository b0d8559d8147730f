"""Simulates a VMmanager that relocates VMs itself (`[service] relocate`), including the mistakes that a real one may make."""

from functools import partial

from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import RelocateVms, TicketedAction
from corolistener.core.protocol.events import Outcome, RequestMade, Result
from corolistener.core.protocol.requests import StartRequest
from corolistener.ids import NodeId
from corolistener.sim.world.nodes import Nodes


def carry_out(world: Nodes, at: NodeId, action: TicketedAction) -> Outcome | None:
    """Handle RelocateVms like a careless manager: request the start of each VM on all nodes at once, in reverse node order, and
    report success without waiting for the starts.

    With the fault `relocate-lies`, and sometimes at random, report success without requesting any start. Returns None for all
    other actions.
    """
    if not isinstance(action, RelocateVms):
        return None
    if "relocate-lies" not in world.machines[at].hung and not world.chance.happens(0.2):
        for place, row in enumerate(action.vms):
            world.heap.after(20 * place + world.chance.vary(1, 1, 200), partial(_start, world, at, row, action))
    return Outcome(Result.DONE)


def _start(world: Nodes, at: NodeId, row: Placed, action: RelocateVms) -> None:
    daemon = world.daemons.get(at)
    if daemon is None or daemon.pump.core.state.replica.ledger.placements.get(row.vm.name) != row:
        return  # like the shipped hook, skip a VM that an operator has stopped in the meantime
    for node in reversed(action.nodes):
        world.requests += 1
        daemon.take(RequestMade(world.requests, StartRequest(row.vm.name, node.id), "manager"))
