"""Faults that pause a VM without a request from the daemon: full storage, a long-running operation, or a guest crash."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.model.reports import Pause
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.faults.vms import named, vm_words
from corolistener.sim.world.world import World


def _make_storage_writes_fail(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Make writes fail for this node, or for every node if the argument is `all`. Only then does it lack space."""
    if world.vm_world is None:
        return None
    places = [at.hypervisor for other, at in world.vm_world.nodes.items() if words or other == node]
    for each in places:
        each.full = "space" if words else "error"
        for name in sorted(each.instances):
            world.heap.after(world.chance.draw_between(10, 1, 3000), partial(each.pause_on_io_error, each.instances[name]))

    def let_writes_succeed() -> None:
        for each in places:
            each.full = ""

    return let_writes_succeed


def _dump_vm(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who dumps a VM or saves it to a file. The VM is paused for a while and then resumes automatically."""
    if world.vm_world is not None:
        for at in world.vm_world.nodes.values():
            at.hypervisor.pause_as_busy(named(world, node, words[0]), world.chance.draw_between(5000, 100, 50_000))


def _revert_vm_to_snapshot(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who reverts a VM on this node to a snapshot."""
    if world.vm_world is not None:
        world.vm_world.nodes[node].hypervisor.revert_to_snapshot(
            named(world, node, words[0]), world.chance.draw_between(20_000, 100, 30_000)
        )


def _panic_guest(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate the crash of a guest whose definition has on_crash=preserve."""
    if world.vm_world is not None:
        world.vm_world.users.record_crash(named(world, node, words[0]), world.heap.now)
        for at in world.vm_world.nodes.values():
            at.hypervisor.suspend_by_hand(named(world, node, words[0]), Pause.PANICKED)


def _draw_all_or_one(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return ("all",) if dice.random() < 0.5 else ()


PAUSE_FAULTS: dict[str, Fault] = {
    "datastore-full": Fault(_make_storage_writes_fail, 2, (3000, 12_000, 30_000), _draw_all_or_one),
    "vm-busy": Fault(_dump_vm, 2, (), vm_words),
    "vm-panics": Fault(_panic_guest, 2, (), vm_words),
}
REVERT_FAULTS: dict[str, Fault] = {"vm-reverted": Fault(_revert_vm_to_snapshot, 2, (), vm_words)}
