"""Conditions about VMs that can trigger a fault. Each function returns a node that meets the condition, or None."""

from collections.abc import Callable

from corolistener.core.model.arming import ArmingStage
from corolistener.core.protocol.messages import Append, Message, Term
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.world.world import World

Predicate = Callable[[World], NodeId | None]


def _responsive_states(world: World) -> dict[NodeId, State]:
    if world.vm_world is None:
        return {}
    return {node: daemon.pump.core.state for node, daemon in world.daemons.items() if daemon.responsive}


def _master_running_fence(world: World) -> NodeId | None:
    """Return the master if it is currently fencing a node."""
    at_work = (
        n for n, s in _responsive_states(world).items() if any(each.ticket is not None for each in s.fencing.attempts.values())
    )
    return min(at_work, default=None)


def _node_being_fenced(world: World) -> NodeId | None:
    """Return a node that is currently being fenced."""
    for s in _responsive_states(world).values():
        for node, each in s.fencing.attempts.items():
            if each.ticket is not None:
                return node
    return None


def _master_awaiting_proof(world: World) -> NodeId | None:
    """Return the master if it is waiting for proof that a lost node runs nothing."""
    return min((n for n, s in _responsive_states(world).items() if s.role.acting and s.fencing.gone), default=None)


def _node_starting_vm(world: World) -> NodeId | None:
    """Return a node on which a VM has just been placed and does not run yet."""
    for node, s in _responsive_states(world).items():
        if any(instance.may_run_by_operation for instance in s.instances.vms.values()):
            return node
    return None


def _node_halting_vm(world: World) -> NodeId | None:
    for node, s in _responsive_states(world).items():
        if any(instance.ticket is not None and not instance.may_run_by_operation for instance in s.instances.vms.values()):
            return node
    return None


def _node_writing_ledger(world: World) -> NodeId | None:
    return min((n for n, s in _responsive_states(world).items() if s.replica.writing is not None), default=None)


def _sender_condition_for(kind: type[Message]) -> Predicate:
    def find_sender(world: World) -> NodeId | None:
        when, node = world.sent.get(kind, (-1, NodeId(0)))
        return node if world.vm_world is not None and when == world.heap.now else None

    return find_sender


def _migration_side_condition(side: str) -> Predicate:
    """Return the source or the target of a migration."""

    def find_migration_node(world: World) -> NodeId | None:
        for s in _responsive_states(world).values():
            for name in sorted(s.replica.ledger.moving):
                row = s.replica.ledger.placements[name]
                return row.node if side == "source" else row.to
        return None

    return find_migration_node


def _node_sending_memory(world: World) -> NodeId | None:
    """Return a node that is sending a VM's memory in a migration."""
    if world.vm_world is not None:
        for node, at in world.vm_world.nodes.items():
            if any(job.arrives for jobs in at.hypervisor.jobs.values() for job in jobs):
                return node
    return None


def _node_receiving_memory(world: World) -> NodeId | None:
    """Return the node that has received a part of a VM's memory."""
    if world.vm_world is not None:
        for node, at in world.vm_world.nodes.items():
            if any(instance.arriving for instance in at.hypervisor.instances.values()):
                return node
    return None


def _arming_stage_condition(stage: ArmingStage, ordered: bool) -> Predicate:
    """Return the predicate for a node in this stage, whose ledger has the order to disarm, or no longer has it."""

    def find_node_in_stage(world: World) -> NodeId | None:
        states = ((node, daemon.pump.core.state) for node, daemon in world.daemons.items())
        return next((n for n, s in states if s.arming.stage is stage and (s.replica.ledger.panic is not None) == ordered), None)

    return find_node_in_stage


def _node_with_sealed_path(world: World) -> NodeId | None:
    nodes = world.vm_world.nodes if world.vm_world is not None else {}
    return max((node for node, at in nodes.items() if at.path.sealed), default=None)


ISOLATION_CONDITIONS: dict[str, Predicate] = {"isolated": _node_with_sealed_path}
ARMING_CONDITIONS: dict[str, Predicate] = {
    "standing-down": _arming_stage_condition(ArmingStage.ASKING, ordered=True),
    "stood-down": _arming_stage_condition(ArmingStage.DOWN, ordered=True),
    "standing-up": _arming_stage_condition(ArmingStage.DOWN, ordered=False),
}
VM_CONDITIONS: dict[str, Predicate] = {
    "fence-in-flight": _master_running_fence,
    "being-fenced": _node_being_fenced,
    "proof-missing": _master_awaiting_proof,
    "vm-coming": _node_starting_vm,
    "vm-going": _node_halting_vm,
    "recording": _node_writing_ledger,
    "vm-leaving": _migration_side_condition("source"),
    "vm-arriving": _migration_side_condition("target"),
    "vm-half-gone": _node_sending_memory,
    "vm-half-here": _node_receiving_memory,
    "entries-on-the-wire": _sender_condition_for(Append),
    "term-on-the-wire": _sender_condition_for(Term),
}
"""Maps the name of each condition to its predicate. In stories and random runs, this name follows the word `when`."""
