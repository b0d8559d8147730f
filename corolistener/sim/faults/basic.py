"""Faults of power, network, corosync, the daemon's process, the cloud IP and corosync.conf."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from corolistener.core.model.edits import EditNode, PushText, RevertTo
from corolistener.core.protocol.events import AddressAppeared, AddressConflict, AddressGone, Departure, DeviceCame
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world import corosync_lane
from corolistener.sim.world.world import World


def _power_off_node(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.power_off(node)
    return lambda: world.power_on(node, pull="no-pull" not in words)


def _partition_network(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.totem.cut([[node, *(NodeId(int(word.removeprefix("n"))) for word in words)]])
    return lambda: world.totem.cut([])


def _block_links(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Block traffic between this node and the nodes in `words`. With the argument `ring`, each node can reach only its two
    neighbours in the order of node ids."""
    nodes = sorted(world.machines)
    if words == ("ring",):
        pairs = [(a, b) for i, a in enumerate(nodes) for j, b in enumerate(nodes) if 1 < j - i < len(nodes) - 1]
    else:
        pairs = [(node, NodeId(int(word.removeprefix("n")))) for word in words]
    corosync_lane.set_blocked_links(world, (pair for pair in pairs if pair[0] != pair[1]))
    return lambda: corosync_lane.set_blocked_links(world, [])


def _kill_daemon(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.daemon_ends(node, Departure.PROCDOWN)
    return lambda: world.start_daemon(node)


def _crash_daemon(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    if node in world.daemons:
        world.daemons[node].crash_after = int(words[0]) if words else 0
    return lambda: world.start_daemon(node)


def _stop_daemon(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.ask_to_leave(node)
    return lambda: world.start_daemon(node)


def _pause_daemon(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.pause(node)
    return lambda: world.go_on(node)


def _freeze_machine(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.set_machine_frozen(node, True)
    return lambda: world.set_machine_frozen(node, False)


def _hang_corosync(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.totem.set_frozen(node, True)
    return lambda: world.totem.set_frozen(node, world.machines[node].frozen)


def _stop_corosync(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.stop_corosync(node, clean="killed" not in words)
    return lambda: world.start_corosync(node, pull="no-pull" not in words)


def _remove_network_device(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    machine = world.machines[node]
    machine.device = False
    if machine.address:
        machine.address = False
        world.post_event(node, AddressGone())

    def restore_device() -> None:
        machine.device = True
        world.post_event(node, DeviceCame())

    return restore_device


def _toggle_cloud_ip(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate another program that toggles the cloud IP on this node: removes the address if present, adds it if absent."""
    machine = world.machines[node]
    if not machine.powered:
        return
    machine.address = not machine.address
    world.post_event(node, AddressAppeared("vmbr0", 24) if machine.address else AddressGone())


def _report_address_conflict(world: World, node: NodeId, words: Sequence[str]) -> None:
    world.post_event(node, AddressConflict("02:00:00:00:00:99"))


def _fill_config_disk(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    disk = world.machines[node].disk
    disk.full = True
    return partial(setattr, disk, "full", False)


def _refuse_new_conf_files(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    disk = world.machines[node].disk
    disk.refused = True
    return partial(setattr, disk, "refused", False)


def _hang_actions(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    hung = world.machines[node].hung
    hung.update(words)
    return partial(hung.difference_update, tuple(words))


def _refuse_reload(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    machine = world.machines[node]
    machine.reload_refused = True
    return partial(setattr, machine, "reload_refused", False)


def _request_conf_change(world: World, node: NodeId, words: Sequence[str]) -> None:
    text = world.machines[node].disk.text
    match words:
        case ["token", token]:
            world.ask(node, PushText(text.replace(b"totem {", b"totem {\n\ttoken: %d" % int(token), 1)))
        case ["priorities"]:
            world.ask(node, PushText(text.replace(b"prio: 40", b"prio: 45").replace(b"prio: 10", b"prio: 60")))
        case ["garbage", *garbage]:
            world.ask(node, PushText(b"totem {" + bytes.fromhex("".join(garbage))))
        case ["version", version]:
            world.ask(node, PushText(text.replace(b"config_version: ", b"config_version: %d\n#" % int(version), 1)))
        case ["latin", name]:
            world.ask(node, PushText(text.replace(b"nodeid: 1\n", b"nodeid: 1\n\t\tname: %s\n" % bytes.fromhex(name), 1)))
        case ["revert", version]:
            world.ask(node, RevertTo(int(version)))
        case ["edit", other, priority]:
            world.ask(node, EditNode(NodeId(int(other.removeprefix("n"))), priority=int(priority)))
        case _:
            raise ValueError(f"no change is named {' '.join(words)!r}")


def _draw_conf_change_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    kinds: tuple[tuple[str, ...], ...] = (
        ("token", str(dice.randint(1000, 9000))),
        ("priorities",),
        ("garbage", dice.choice(("e4", "00", "edb080"))),
        ("revert", str(dice.choice((dice.randint(1, 4), 2**32, 2**53)))),
        ("version", str(dice.choice((0, 2**32, 2**53 - 2, 2**63, 2**64 - 1)))),
        ("latin", dice.choice(("e4", "ff00fe", "edb080"))),
        ("edit", f"n{dice.choice(nodes)}", str(dice.randint(1, 90))),
    )
    return dice.choice(kinds)


def _edit_conf_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a manual edit of corosync.conf: increase config_version by `words[0]`, and send SIGHUP to the daemon."""
    if node not in world.daemons:
        return
    machine = world.machines[node]
    world.edited = True
    old = machine.disk.load()[0].id.version
    machine.disk.old[old] = machine.disk.text
    new = b"config_version: %d\n" % (old + int(words[0] if words else 0))
    machine.disk.text = (machine.disk.text + b"# edited\n").replace(b"config_version: %d\n" % old, new)
    world.reconfigure_daemon(node)


def _scale_lease(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Set this node's lease to the given percentage of the usual lease, until its daemon restarts."""
    if node in world.daemons:
        timing = world.options.timing
        lease_ms = timing.lease_ms * int(words[0].removesuffix("%")) // 100
        world.reconfigure_daemon(node, timing=replace(timing, lease_ms=lease_ms))


def _multicast_garbage(world: World, node: NodeId, words: Sequence[str]) -> None:
    if node in world.totem.nodes:
        world.totem.multicast_message(node, bytes.fromhex("".join(words)))


def _draw_pull_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return ("no-pull",) if dice.random() < 0.2 else ()


def _draw_corosync_stop_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (*(("killed",) if dice.random() < 0.4 else ()), *_draw_pull_words(dice, nodes))


def _draw_blocked_link_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    if dice.random() < 0.25:
        return ("ring",)
    return tuple(f"n{node}" for node in sorted(dice.sample(nodes, dice.choice((1, 1, 2)))))


def _draw_partition_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    """Choose which other nodes are cut off together with the target node. At least half of the time, the target is alone."""
    return tuple(f"n{node}" for node in sorted(dice.sample(nodes, dice.choice((0, dice.randint(0, len(nodes) - 1))))))


HANGING = ("service-start", "address", "reload", "reload-answer", "store")
LONG = (2000, 4000, 9000, 20_000)
BASIC_FAULTS: dict[str, Fault] = {
    "power-off": Fault(_power_off_node, 5, (50, 1000, 3000, 6000, 12_000, 30_000), _draw_pull_words),
    "cut": Fault(_partition_network, 5, (20, 300, 1500, 4000, 6000, 9000, 20_000), _draw_partition_words),
    "deaf": Fault(_block_links, 2, (300, 4000, 9000, 20_000), _draw_blocked_link_words),
    "daemon-killed": Fault(_kill_daemon, 3, (100, 1000, 4000, 8000, 15_000)),
    "daemon-crashes": Fault(_crash_daemon, 3, (300, 2000, 7000), lambda dice, nodes: (str(dice.randint(0, 12)),)),
    "daemon-stopped": Fault(_stop_daemon, 2, (3000, 9000)),
    "daemon-paused": Fault(_pause_daemon, 3, (100, 1500, 3000, 5000, 5400, 6000, 9000, 15_000)),
    "machine-paused": Fault(_freeze_machine, 3, (100, 1500, 3000, 4000, 5000, 7000, 9000)),
    "corosync-hangs": Fault(_hang_corosync, 3, (1500, 4000, 7000, 9000, 14_000)),
    "corosync-stopped": Fault(_stop_corosync, 3, (50, 500, 5000), _draw_corosync_stop_words),
    "device-gone": Fault(_remove_network_device, 1, LONG),
    "address-taken": Fault(_toggle_cloud_ip),
    "address-conflict": Fault(_report_address_conflict),
    "disk-full": Fault(_fill_config_disk, 1, LONG),
    "file-refused": Fault(_refuse_new_conf_files, 1, LONG),
    "hangs": Fault(_hang_actions, 2, LONG, lambda dice, nodes: (dice.choice(HANGING),)),
    "reload-refused": Fault(_refuse_reload, 1, LONG),
    "operator": Fault(_request_conf_change, 3, (), _draw_conf_change_words),
    "hand-edit": Fault(_edit_conf_by_hand, 1, (), lambda dice, nodes: (str(dice.randint(0, 3)),)),
    "lease-changed": Fault(_scale_lease, 1, (), lambda dice, nodes: (dice.choice(("100%", "150%", "250%")),)),
    "garbage": Fault(_multicast_garbage, 1, (), lambda dice, nodes: (dice.randbytes(dice.randint(1, 40)).hex(),)),
}
"""Maps the fault names in stories and random runs to their definitions."""
