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


def _set_path_fault(name: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Set the field `name` of a path: to the number among the words, or else to True."""
    lane = world.shared_disk
    if lane is None:
        return None
    nodes = list(lane.paths) if "all" in words else [node]

    def set_field(value: int) -> None:
        for each in nodes:
            setattr(lane.paths[each], name, value)

    set_field(next((int(word) for word in words if word.isdigit()), True))
    return partial(set_field, getattr(Path(), name))


def _bring_back_old_cell(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Bring back an old cell of the node, by preference an answer, in place of all newer ones. No real slot does worse."""
    lane = world.shared_disk
    old = [cell for cell in lane.content.landed if cell.node == node] if lane is not None else []
    if lane is not None and old:
        cell = next((cell for cell in reversed(old) if cell.answered), old[0])
        lane.hindered[node] = world.heap.now
        lane.content.slots[node] = dict.fromkeys(range(RING), cell)


def _fill_with_foreign_cells(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Let all slots hold the cells of another cluster, whose ranks are higher."""
    if world.shared_disk is not None:
        cells = {each: Cell(each, 99, 1, cluster="other") for each in world.machines}
        world.shared_disk.content.slots = {each: dict.fromkeys(range(RING), cell) for each, cell in cells.items()}


def _erase_all_slots(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Erase all slots, as a new format does."""
    if world.shared_disk is not None:
        world.shared_disk.content.slots = {}


def _word_generator(*choices: int) -> partial[tuple[str, ...]]:
    return partial(_draw_path_words, choices)


def _draw_path_words(choices: Sequence[int], dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (*([str(dice.choice(choices))] if choices else []), *(["all"] if dice.random() < 0.25 else []))


def _node_obeying_poison(answered: bool, world: World) -> NodeId | None:
    """Return a node that is giving its VMs up, and has or has not answered yet."""
    promises = {node: daemon.pump.core.state.disk.promise for node, daemon in sorted(world.daemons.items())}
    return next((node for node, each in promises.items() if each.since is not None and each.kept == answered), None)


DISK_CONDITIONS: dict[str, Predicate] = {
    "disk-promised": partial(_node_obeying_poison, False),
    "disk-answered": partial(_node_obeying_poison, True),
}
DISK_FAULTS: dict[str, Fault] = {
    "disk-cut": Fault(partial(_set_path_fault, "cut"), 3, LASTS_MS, _word_generator()),
    "disk-hangs": Fault(partial(_set_path_fault, "hangs"), 3, LASTS_MS, _word_generator()),
    "disk-slow": Fault(partial(_set_path_fault, "slow_ms"), 2, LASTS_MS, _word_generator(150, 900, 4000, 12_000)),
    "disk-tears": Fault(partial(_set_path_fault, "tears"), 1, LASTS_MS, _word_generator()),
    "disk-late": Fault(partial(_set_path_fault, "late_ms"), 3, LASTS_MS, _word_generator(500, 4000, 20_000, 120_000)),
    "disk-relic": Fault(_bring_back_old_cell, 2),
    "disk-blank": Fault(_erase_all_slots, 0),
    "disk-foreign": Fault(_fill_with_foreign_cells, 0),
}
"""Maps the fault names in stories and random runs to their definitions."""
