"""Faults of CPG group membership: an unrelated process joins the daemons' group, or corosync reports the exit of a killed
daemon only after the new daemon has joined."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.protocol.events import Departure
from corolistener.ids import NodeId
from corolistener.sim.corosync.rings import Item
from corolistener.sim.faults.fault import Drawn, Fault, Undo
from corolistener.sim.world.world import World

FIRST_PID = 90_000
SAYS_MS = 300
REMEMBERED = 60
"""The number of recent ring messages that are kept, so that an unrelated process in the CPG group can replay them."""
STARTS_MS = 200


def _join_unrelated_process(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """An unrelated program on this node joins the CPG group, sends garbage, and replays messages from the group."""
    corosync = world.totem.nodes.get(node)
    pid = FIRST_PID + world.heap.now % 10_000
    there = [corosync is not None]

    def replay_message_and_repeat() -> None:
        if corosync is None or not there[0] or world.totem.nodes.get(node) is not corosync:
            return
        heard = [item.data for item in corosync.ring.log[-REMEMBERED:] if item.data is not None]
        data = heard[world.chance.draw_between(len(heard) - 1, 0, len(heard) - 1)] if heard else b"CL"
        world.totem.inject_item(Item(node, data if not world.chance.happens(0.2) else data[:-3], pid=pid))
        world.heap.after(SAYS_MS, replay_message_and_repeat)

    def leave_group() -> None:
        if there[0] and world.totem.nodes.get(node) is corosync:
            world.totem.inject_item(Item(node, reason=Departure.PROCDOWN, pid=pid))
        there[0] = False

    if there[0]:
        world.totem.inject_item(Item(node, life=-1, pid=pid))
        world.heap.after(SAYS_MS, replay_message_and_repeat)
    return leave_group


def _restart_with_late_leave(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Kill and restart the daemon. corosync reports the exit of the old process only after the restart."""
    if node in world.daemons and world.daemons[node].connected:
        world.totem.late[node] = int(words[0])
        world.daemon_ends(node, Departure.PROCDOWN)
        world.heap.after(STARTS_MS, partial(world.start_daemon, node))


PROCESS_FAULTS: dict[str, Fault] = {
    "second-process": Fault(_join_unrelated_process, 2, (2000, 8000, 20_000)),
    "late-leave": Fault(_restart_with_late_leave, 1, (), lambda dice, nodes: (str(dice.choice((260, 400, 1500))),)),
}
"""Maps the fault names in stories and random runs to their definitions."""


def draw_process_faults(seed: int, nodes: Sequence[NodeId], now: int, ends: int, excluded: bool) -> list[Drawn]:
    """Generate a few faults from PROCESS_FAULTS in half of all runs. If `excluded` is True, omit faults that kill a daemon.

    A separate random generator is used, so that these choices do not change the other values generated from the seed.
    """
    dice = Random(f"processes {seed}")
    found = []
    for _ in range(dice.choice((0, 0, 0, 1, 2, 4))):
        name = "second-process" if excluded else dice.choice(("second-process", "second-process", "late-leave"))
        fault = PROCESS_FAULTS[name]
        at = dice.randint(now, ends)
        node = f"n{dice.choice(nodes)}"
        target = f"master|{node}" if dice.random() < 0.5 else node
        found.append((at, name, target, fault.words(dice, nodes), dice.choice(fault.lasts) if fault.lasts else None))
    return found
