"""Simulates VMmanager's part in relocating VMs (`[service] relocate` and `placed`), with the mistakes that it may make."""

from functools import partial

from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import Lock, RelocateVms, StartService, TellPlacements, TicketedAction
from corolistener.core.protocol.events import Outcome, RequestMade, Result
from corolistener.core.protocol.requests import StartRequest
from corolistener.ids import NodeId
from corolistener.sim.world.nodes import Nodes


def run_hook(world: Nodes, at: NodeId, action: TicketedAction) -> Outcome | None:
    """Carry out a call of the hook `relocate` or `placed`. Returns None for all other actions."""
    match action:
        case RelocateVms():
            return _relocate_vms(world, at, action)
        case TellPlacements():
            return _record_placements(world, at, action)
        case StartService() if not world.machines[at].service:
            _on_manager_start(world, at)
    return None


def find_wrong_placement_record(world: Nodes, master: NodeId) -> str | None:
    """Return a text about a VM whose node the manager does not know, although it is told; otherwise None."""
    rows = world.daemons[master].pump.core.state.replica.ledger.placements if world.options.serving.told else {}
    wrong = next((row for name, row in rows.items() if world.manager.get(name) != row.node), None)
    return None if wrong is None else f"the manager does not know that {wrong.vm.name} is on node {wrong.node}"


def _on_manager_start(world: Nodes, at: NodeId) -> None:
    """Start from a database that knows nothing. Without the relocated lock, try to start some VMs on other nodes."""
    world.manager.clear()
    daemon = world.daemons.get(at)
    if daemon is None or not world.options.serving.relocates or Lock.RELOCATED in world.machines[at].locks:
        return
    for name, row in sorted(daemon.pump.core.state.replica.ledger.placements.items()):
        node = next((node for node in sorted(world.daemons) if node != row.node and world.chance.happens(0.3)), None)
        if node is not None:
            world.manager[name] = node  # also if the start is refused
            world.heap.after(0, partial(_request_start_as_hook, world, node, row))


def _request_start_as_hook(world: Nodes, node: NodeId, row: Placed) -> None:
    """Do what the daemon does when libvirt's hook asks whether a VM may start."""
    daemon = world.daemons.get(node)
    if daemon is not None and daemon.pump.core.is_start_a_placement_request(row.vm.name, row.vm.uuid):
        world.requests += 1
        daemon.take(RequestMade(world.requests, StartRequest(row.vm.name, node), "manager"))


def _record_placements(world: Nodes, at: NodeId, action: TellPlacements) -> Outcome:
    """Record the nodes. With the fault `placed-fails`, and sometimes at random, fail after half of the VMs."""
    fails = "placed-fails" in world.machines[at].hung or world.chance.happens(0.2)
    if world.machines[at].service:
        world.manager.update((row.vm.name, row.node) for row in action.vms[: len(action.vms) // 2 if fails else None])
    return Outcome(Result.FAILED, "the manager does not answer") if fails else Outcome(Result.DONE)


def _relocate_vms(world: Nodes, at: NodeId, action: RelocateVms) -> Outcome:
    """Request the start of each VM on all nodes at once, in reverse node order, and report success without waiting.

    With the fault `relocate-lies`, and sometimes at random, report success without requesting any start.
    """
    if "relocate-lies" not in world.machines[at].hung and not world.chance.happens(0.2):
        for place, row in enumerate(action.vms):
            world.heap.after(
                20 * place + world.chance.draw_between(1, 1, 200), partial(_request_start_on_all_nodes, world, at, row, action)
            )
    return Outcome(Result.DONE)


def _request_start_on_all_nodes(world: Nodes, at: NodeId, row: Placed, action: RelocateVms) -> None:
    daemon = world.daemons.get(at)
    if daemon is None or daemon.pump.core.state.replica.ledger.placements.get(row.vm.name) != row:
        return  # like the shipped hook, skip a VM that an operator has stopped in the meantime
    for node in reversed(action.nodes):
        world.requests += 1
        daemon.take(RequestMade(world.requests, StartRequest(row.vm.name, node.id), "manager"))
