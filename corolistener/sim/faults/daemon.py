"""Faults that affect a node's daemon: restarts, shutdowns, changed settings, and missing information from the hypervisor.

In a simulation without VMs, these faults affect only the daemon or do nothing.
"""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.protocol.events import Delivered, Departure, GroupChanged
from corolistener.core.protocol.messages import Message
from corolistener.errors import InvariantViolation
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Drawn, Fault, Undo
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.settings import USUAL
from corolistener.sim.world.world import World

ASK_MS = 1000


class Poison(Delivered):
    """A message that raises an exception in every core that processes it."""

    def __init__(self) -> None:
        object.__setattr__(self, "sender", NodeId(1))

    @property
    def message(self) -> Message:
        raise InvariantViolation("poison", "no core can take this message in")


def _restart_as_upgrade(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Restart the daemon, as an upgrade does.

    `words` contains two delays in ms:
    - from the end of the old process to the start of the new process;
    - from the moment when the new process connects to corosync until the hypervisor reports the node's capacity.

    With the third word `announced`, the old process tells the members.
    """
    pause, late = map(int, words[:2])
    if node not in world.daemons:
        return
    world.daemon_ends(node, Departure.LEAVE if "announced" in words else Departure.PROCDOWN)
    world.heap.after(pause, partial(_start_with_late_capacity, world, node, late))


def _restart_daemon(world: World, node: NodeId) -> None:
    world.daemon_ends(node, Departure.PROCDOWN)
    world.start_daemon(node)


def restore_common_settings(world: World, node: NodeId) -> None:
    """If this node's settings differ from the common settings, restore the common settings and restart the daemon."""
    vm_world = world.vm_world
    if vm_world is not None and (node in vm_world.blind or node in vm_world.other_settings):
        vm_world.blind.discard(node)
        vm_world.other_settings.pop(node, None)
        _restart_daemon(world, node)


def _restart_with_other_settings(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Restart the daemon with settings that differ from those of the other nodes. Each item of `words` is KEY=VALUE."""
    if world.vm_world is None or node not in world.daemons:
        return None
    world.vm_world.other_settings[node] = (*USUAL, *(_parse_setting(word) for word in words))
    _restart_daemon(world, node)
    return None


def _parse_setting(word: str) -> tuple[str, str]:
    name, _, value = word.partition("=")
    return name, value


def _draw_settings_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    words = (
        f"fencing.proofs={'+'.join(('farewell', 'operator', *dice.choice((('agent',), ('watchdog',), ()))))}",
        f"vms.on_shutdown={dice.choice(('migrate', 'stop', 'refuse'))}",
        f"fencing.disallowed={dice.choice(('kill', 'hold'))}",
        "vms.manage=tagged",
    )
    return tuple(dice.sample(words, dice.randint(1, len(words))))


def _start_with_late_capacity(world: World, node: NodeId, late: int) -> None:
    if world.vm_world is not None:
        world.vm_world.unmeasured.add(node)
        world.call_when(
            partial(_node_if_connected, node), lambda _: world.heap.after(late, partial(_report_capacity_again, world, node))
        )
    world.start_daemon(node)


def _node_if_connected(node: NodeId, world: World) -> NodeId | None:
    daemon = world.daemons.get(node)
    return node if daemon is not None and daemon.connected else None


def _withhold_capacity(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Stop the hypervisor from reporting the node's capacity."""
    if world.vm_world is None:
        return None
    world.vm_world.unmeasured.add(node)
    world.vm_world.report_capacity(node)
    return partial(_report_capacity_again, world, node)


def _report_capacity_again(world: World, node: NodeId) -> None:
    if world.vm_world is not None:
        world.vm_world.unmeasured.discard(node)
        world.vm_world.report_capacity(node)


def _send_poison_message(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Send this node a message that makes the core raise an exception. With the argument `all`, send it to the whole ring."""
    corosync = world.totem.nodes.get(node)
    nodes = corosync.ring.nodes if corosync is not None and words == ("all",) else (node,)
    hit = {other: world.daemons[other] for other in nodes if other in world.daemons and not world.daemons[other].poisoned}
    for other, daemon in hit.items():
        daemon.poisoned = True
        daemon.take(Poison())
        if daemon.pump.broken is not None:
            _leave_group_and_poll(world, other, daemon)

    def restart_poisoned_daemons() -> None:
        for other, daemon in hit.items():
            if world.daemons.get(other) is daemon:
                _restart_daemon(world, other)

    return restart_poisoned_daemons


def _leave_group_and_poll(world: World, node: NodeId, daemon: Daemon) -> None:
    """Simulate a daemon whose core has failed: leave the CPG group, then poll the group's membership."""
    if daemon.connected:
        daemon.connected = False
        world.totem.disconnect_daemon(node, Departure.PROCDOWN)

    def poll_membership() -> None:
        if world.daemons.get(node) is daemon:
            corosync = world.totem.nodes.get(node)
            there = tuple(sorted(corosync.group - {node})) if corosync is not None else ()
            daemon.take(GroupChanged(there, ()))
            world.heap.after(ASK_MS, poll_membership)

    poll_membership()


def _stop_daemon_twice(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Send SIGTERM to the daemon twice, `words[0]` ms apart. The second signal requests a quick shutdown."""
    world.ask_to_leave(node)
    world.heap.after(int(words[0]), partial(world.ask_to_leave, node))
    return partial(world.start_daemon, node)


def _restart_without_hypervisor(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Restart the daemon with no hypervisor configured. With the argument `stopped`, also shut the daemon down 3 s later."""
    vm_world = world.vm_world
    if vm_world is None or node not in world.daemons:
        return None
    vm_world.blind.add(node)
    _restart_daemon(world, node)
    if words == ("stopped",):
        world.heap.after(3000, partial(world.ask_to_leave, node))

    return partial(restore_common_settings, world, node)


def _stop_all_daemons(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Shut down all nodes: ask the daemons to leave the cluster at intervals of 400 ms, in the order given in `words`."""
    for number, word in enumerate(words):
        other = NodeId(int(word.removeprefix("n")))
        world.heap.after(number * 400, partial(world.ask_to_leave, other))

    def start_all_daemons() -> None:
        for other in world.machines:
            world.start_daemon(other)

    return start_all_daemons


def _isolate_all_nodes(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Cut all nodes off from each other."""
    world.totem.cut([[other] for other in world.machines])
    return lambda: world.totem.cut([])


def _uninstall_daemon(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a node on which the daemon is not installed yet: terminate the daemon and disarm the watchdog."""
    world.daemon_ends(node, None)
    if world.vm_world is not None:
        world.vm_world.nodes[node].watchdog.disarm()


def _install_daemon(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Start the daemon for the first time."""
    world.start_daemon(node)


def draw_installation_times(dice: Random, boots: Sequence[tuple[int, NodeId]], now: int) -> list[Drawn]:
    """Choose a random installation time for each daemon. The daemons are installed in turn on nodes that already run VMs."""
    found: list[Drawn] = [(when, "not-installed", f"n{node}", (), None) for when, node in boots]
    for _, node in dice.sample(list(boots), len(boots)):
        now += dice.choice((500, 4000, 10_000))
        found.append((now, "daemon-installed", f"n{node}", (), None))
    return found


def draw_kills_of_new_daemons(dice: Random, begun: Sequence[tuple[int, str]]) -> list[Drawn]:
    """Generate faults that kill some newly installed daemons and disconnect their nodes from the network.

    Often the node's disk hangs as well. The restarted daemon then has no record of the VMs that the killed process reported.
    """
    more = list[Drawn]()
    for at, node in begun:
        if dice.random() < 0.5:
            if dice.random() < 0.6:
                more.append((at - 200, "hangs", node, ("store", "vm-mark"), 40_000))
            killed = at + dice.choice((dice.randint(20, 300), dice.randint(300, 4000)))
            more.append((killed, "daemon-killed", node, (), 100))
            more.append((killed + 1, "cut", node, (), dice.choice((14_000, 25_000, 40_000))))
    return more


def _draw_restart_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    pause, *how = dice.choice(("20", "300 announced", "1000", "2000 announced")).split()
    late = dice.choice((0, dice.randint(1, 40), dice.randint(1, 40), 3000))
    return (pause, str(late), *how)


CARE_FAULTS: dict[str, Fault] = {
    "daemon-restarted": Fault(_restart_as_upgrade, 6, (), _draw_restart_words),
    "poisoned": Fault(_send_poison_message, 1, (2000, 9000, 25_000), lambda dice, nodes: (dice.choice(("all", "all", "one")),)),
    "daemon-stopped-twice": Fault(
        _stop_daemon_twice, 2, (9000, 25_000), lambda dice, nodes: (dice.choice(("1", "300", "2000", "8000")),)
    ),
    "all-stopped": Fault(
        _stop_all_daemons,
        1,
        (60_000, 120_000),
        lambda dice, nodes: tuple(f"n{node}" for node in dice.sample(nodes, len(nodes))),
    ),
    "uri-removed": Fault(
        _restart_without_hypervisor, 2, (4000, 12_000, 40_000), lambda dice, nodes: ("stopped",) if dice.random() < 0.6 else ()
    ),
    "other-settings": Fault(_restart_with_other_settings, 2, (), _draw_settings_words),
    "all-cut": Fault(_isolate_all_nodes, 2, (1000, 4000, 9000, 14_000, 25_000)),
    "not-installed": Fault(_uninstall_daemon, 0),
    "daemon-installed": Fault(_install_daemon, 0),
    "capacity-unknown": Fault(_withhold_capacity, 1, (20, 500, 4000)),
}
"""Maps each fault name to its definition. Scenario files and random runs use these names."""
