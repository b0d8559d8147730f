"""Faults that pause a VM without a request from the daemon: full storage, a long-running operation, or a guest crash."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.model.reports import Pause
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.faults.vms import named, vm_words
from corolistener.sim.world.world import World


def _full(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Make writes fail for this node, or for every node if the argument is `all`. Only then does it lack space."""
    if world.vm_world is None:
        return None
    places = [at.hypervisor for other, at in world.vm_world.nodes.items() if words or other == node]
    for each in places:
        each.full = "space" if words else "error"
        for name in sorted(each.instances):
            world.heap.after(world.chance.vary(10, 1, 3000), partial(each.stumble, each.instances[name]))

    def end() -> None:
        for each in places:
            each.full = ""

    return end


def _busy(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who dumps a VM or saves it to a file. The VM is paused for a while and then resumes automatically."""
    if world.vm_world is not None:
        for at in world.vm_world.nodes.values():
            at.hypervisor.be_busy(named(world, node, words[0]), world.chance.vary(5000, 100, 50_000))


def _reverted(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who reverts a VM on this node to a snapshot."""
    if world.vm_world is not None:
        world.vm_world.nodes[node].hypervisor.revert(named(world, node, words[0]), world.chance.vary(20_000, 100, 30_000))


def _panics(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate the crash of a guest whose definition has on_crash=preserve."""
    if world.vm_world is not None:
        world.vm_world.users.crashes(named(world, node, words[0]), world.heap.now)
        for at in world.vm_world.nodes.values():
            at.hypervisor.suspend_by_hand(named(world, node, words[0]), Pause.PANICKED)


def _where(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return ("all",) if dice.random() < 0.5 else ()


PAUSE_FAULTS: dict[str, Fault] = {
    "datastore-full": Fault(_full, 2, (3000, 12_000, 30_000), _where),
    "vm-busy": Fault(_busy, 2, (), vm_words),
    "vm-panics": Fault(_panics, 2, (), vm_words),
}
REVERT_FAULTS: dict[str, Fault] = {"vm-reverted": Fault(_reverted, 2, (), vm_words)}
