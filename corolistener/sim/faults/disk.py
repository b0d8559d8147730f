"""Faults of the heartbeat disk. Each hits one node's path, or with the word `all` the paths of all nodes."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.model.disk import Cell
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.machine.shared_disk import RING, Path
from corolistener.sim.world.world import Predicate, World

LASTS_MS = (300, 2000, 6000, 12_000, 30_000)


def _path(name: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Set the field `name` of a path: to the number among the words, or else to True."""
    lane = world.shared_disk
    if lane is None:
        return None
    nodes = list(lane.paths) if "all" in words else [node]

    def put(value: int) -> None:
        for each in nodes:
            setattr(lane.paths[each], name, value)

    put(next((int(word) for word in words if word.isdigit()), True))
    return partial(put, getattr(Path(), name))


def _relic(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Bring back an old cell of the node, by preference an answer, in place of all newer ones. No real slot does worse."""
    lane = world.shared_disk
    old = [cell for cell in lane.content.landed if cell.node == node] if lane is not None else []
    if lane is not None and old:
        cell = next((cell for cell in reversed(old) if cell.answered), old[0])
        lane.hindered[node] = world.heap.now
        lane.content.slots[node] = dict.fromkeys(range(RING), cell)


def _foreign(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Let all slots hold the cells of another cluster, whose ranks are higher."""
    if world.shared_disk is not None:
        cells = {each: Cell(each, 99, 1, cluster="other") for each in world.machines}
        world.shared_disk.content.slots = {each: dict.fromkeys(range(RING), cell) for each, cell in cells.items()}


def _blank(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Erase all slots, as a new format does."""
    if world.shared_disk is not None:
        world.shared_disk.content.slots = {}


def _words(*choices: int) -> partial[tuple[str, ...]]:
    return partial(_draw, choices)


def _draw(choices: Sequence[int], dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (*([str(dice.choice(choices))] if choices else []), *["all"] * (dice.random() < 0.25))


def _promising(answered: bool, world: World) -> NodeId | None:
    """Return a node that is giving its VMs up, and has or has not answered yet."""
    promises = {node: daemon.pump.core.state.disk.promise for node, daemon in sorted(world.daemons.items())}
    return next((node for node, each in promises.items() if each.since is not None and each.kept == answered), None)


DISK_CONDITIONS: dict[str, Predicate] = {
    "disk-promised": partial(_promising, False),
    "disk-answered": partial(_promising, True),
}
DISK_FAULTS: dict[str, Fault] = {
    "disk-cut": Fault(partial(_path, "cut"), 3, LASTS_MS, _words()),
    "disk-hangs": Fault(partial(_path, "hangs"), 3, LASTS_MS, _words()),
    "disk-slow": Fault(partial(_path, "slow_ms"), 2, LASTS_MS, _words(150, 900, 4000, 12_000)),
    "disk-tears": Fault(partial(_path, "tears"), 1, LASTS_MS, _words()),
    "disk-late": Fault(partial(_path, "late_ms"), 3, LASTS_MS, _words(500, 4000, 20_000, 120_000)),
    "disk-relic": Fault(_relic, 2),
    "disk-blank": Fault(_blank, 0),
    "disk-foreign": Fault(_foreign, 0),
}
"""Maps the fault names in stories and random runs to their definitions."""
