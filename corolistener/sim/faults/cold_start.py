"""Cold starts: all nodes lose power and get it back at the same moment, but their machines boot at different speeds."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.world import World

BOOTS_MS = (0, 0, 300, 1500, 3000, 8000, 15_000, 30_000)
DAEMON_LATER_MS = (0, 0, 0, 1000, 5000, 12_000)


def boot(world: World, node: NodeId, boots_ms: int, later_ms: int = 0) -> None:
    """Power the machine on. corosync starts after `boots_ms`, and the daemon starts `later_ms` after corosync."""
    if world.machines[node].powered:
        return
    world.power_on(node, corosync=False, daemon=False)
    machine = world.machines[node]
    machine.booting = True

    def start(what: str, boot_number: int) -> None:
        if machine.boot != boot_number or not machine.powered:
            return
        if what == "corosync":
            world.start_corosync(node)
        else:
            machine.booting = False
            world.start_daemon(node)

    world.heap.after(boots_ms, partial(start, "corosync", machine.boot))
    world.heap.after(boots_ms + later_ms, partial(start, "daemon", machine.boot))


def cold_start(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Power-cycle all nodes. Each argument gives a machine's boot time in ms: `n3+8000`, or `n3+8000+2000` if the daemon starts
    2 s after corosync."""
    for other in world.machines:
        world.power_off(other)

    def back() -> None:
        for word in words:
            other, boots, later = (word.removeprefix("n") + "+0+0").split("+")[:3]
            boot(world, NodeId(int(other)), int(boots), int(later))

    return back


def _cold_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    """Choose random boot times: similar for most machines, and much longer for one or two."""
    slow = set(dice.sample(nodes, dice.choice((1, 1, 2)) if len(nodes) > 2 else 1))
    return tuple(
        f"n{node}+{dice.choice(BOOTS_MS[3:] if node in slow else BOOTS_MS[:4])}+{dice.choice(DAEMON_LATER_MS)}"
        for node in nodes
    )


START_FAULTS: dict[str, Fault] = {"cold-start": Fault(cold_start, 2, (100, 3000, 10_000), _cold_words)}
"""Maps the fault names in stories and random runs to their definitions."""
