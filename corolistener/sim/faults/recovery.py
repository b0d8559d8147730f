"""A majority that is gone, and the operator who runs `corolistener recover --without`. This operator's word is true: the named
nodes stay off until they can reach the nodes that have gone on."""

from collections.abc import Sequence

from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault
from corolistener.sim.world import accounts
from corolistener.sim.world.world import World

POLL_MS = 1000


def _lose_majority_and_recover(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Switch the nodes `words` off. The operator repeats the command at `node` until it works, or one of them is back."""
    nodes = tuple(sorted(NodeId(int(word.removeprefix("n"))) for word in words))
    for each in nodes:
        world.power_off(each)
    boots = [world.machines[each].boot for each in nodes]

    def retry_recovery() -> None:
        if (
            world.vm_world is None
            or _have_survivors_recovered(world, nodes)
            or boots != [world.machines[each].boot for each in nodes]
        ):
            return
        if node in world.daemons and world.daemons[node].responsive:
            world.vm_world.recover(node, nodes)
        world.heap.after(POLL_MS, retry_recovery)

    retry_recovery()


def _have_survivors_recovered(world: World, named: Sequence[NodeId]) -> bool:
    """Return whether all other nodes have stored a recovery."""
    return all(machine.memory.version.recovery for node, machine in world.machines.items() if node not in named)


def _power_on_after_recovery(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Switch a named node on, as soon as all nodes that have gone on without it work."""
    others = [each for each in world.machines if each not in world.named]
    able = all(
        each in world.daemons and world.daemons[each].responsive and world.totem.can_reach(node, each) for each in others
    )
    every = accounts.current_voters(world)
    if (
        world.named
        and able
        and _have_survivors_recovered(world, sorted(world.named))
        and accounts.is_in_intact_majority_ring(world, others[0], every)
    ):
        world.power_on(node)
    elif not world.machines[node].powered:
        world.heap.after(POLL_MS, lambda: _power_on_after_recovery(world, node, words))


RECOVERY_FAULTS: dict[str, Fault] = {
    "majority-lost": Fault(_lose_majority_and_recover),
    "named-returns": Fault(_power_on_after_recovery),
}
"""Maps the fault names in stories and aimed runs to their definitions."""
