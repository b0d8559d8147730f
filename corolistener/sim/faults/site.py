"""The ordinary events of a machine room: the power fails, a switch port is down or forwards late, a host shuts down."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.disk import DISK_FAULTS
from corolistener.sim.faults.duties import DUTY_FAULTS
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.faults.vms import STORAGE_FAULTS
from corolistener.sim.world.world import World

BOOTS_MS = (0, 0, 300, 1500, 3000, 8000, 15_000, 30_000)
DAEMON_LATER_MS = (0, 0, 0, 1000, 5000, 12_000)
STOP_MS = 810_000
"""When systemd kills a daemon that stops: sooner than by TimeoutStopSec of conf/corolistener.service."""
MIRRORED_STOP_MS = 1_590_000
OFF_MS = 500
REBOOT_MS = 5000
"""The time from the daemon's exit to the end of the host's shutdown, and the shortest time from there to its next start."""


def boot_machine(world: World, node: NodeId, boots_ms: int, later_ms: int = 0) -> None:
    """Power the machine on. corosync starts after `boots_ms`, and the daemon starts `later_ms` after corosync."""
    if world.machines[node].powered:
        return
    world.power_on(node, corosync=False, daemon=False)
    machine = world.machines[node]
    machine.booting = True

    def start_program(what: str, boot_number: int) -> None:
        if machine.boot != boot_number or not machine.powered:
            return
        if what == "corosync":
            world.start_corosync(node)
        else:
            machine.booting = False
            world.start_daemon(node)

    world.heap.after(boots_ms, partial(start_program, "corosync", machine.boot))
    world.heap.after(boots_ms + later_ms, partial(start_program, "daemon", machine.boot))


def power_cycle_all_nodes(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Power-cycle all nodes. Each argument gives a machine's boot time in ms: `n3+8000`, or `n3+8000+2000` if the daemon starts
    2 s after corosync."""
    for other in world.machines:
        world.power_off(other)

    def boot_all_machines() -> None:
        for word in words:
            other, boots, later = (word.removeprefix("n") + "+0+0").split("+")[:3]
            boot_machine(world, NodeId(int(other)), int(boots), int(later))

    return boot_all_machines


def _draw_boot_time_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    """Choose random boot times: similar for most machines, and much longer for one or two."""
    slow = set(dice.sample(nodes, dice.choice((1, 1, 2)) if len(nodes) > 2 else 1))
    return tuple(
        f"n{node}+{dice.choice(BOOTS_MS[3:] if node in slow else BOOTS_MS[:4])}+{dice.choice(DAEMON_LATER_MS)}"
        for node in nodes
    )


def _set_port_blocked(world: World, node: NodeId, isolated: bool) -> None:
    world.totem.arbiter.set_port_blocked(node, isolated)
    world.totem.update_rings()


def _take_switch_port_down(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Take the node's only cable: it reaches no other node and no quorum device. Its fence agents have their own network.

    The words are `[carrier] [late=MS] [storage] [writing]`.

    - `carrier`: the link stays up, and only the forwarding stops.
    - `late`: how long the port has a carrier again before it forwards, as with spanning tree.
    - `storage`: the storage and the heartbeat disk are reached through this port. `writing`: as for `storage-hangs`.
    """
    late_ms = next((int(word.removeprefix("late=")) for word in words if word.startswith("late=")), 0)
    link_up = None if "carrier" in words else DUTY_FAULTS["uplink-lost"].strike(world, node, ())
    _set_port_blocked(world, node, True)
    ends: list[Undo | None] = [partial(_set_port_blocked, world, node, False)]
    if "storage" in words:
        ends.append(STORAGE_FAULTS["storage-hangs"].strike(world, node, words))
        ends.append(DISK_FAULTS["disk-hangs"].strike(world, node, ()))

    def resume_forwarding() -> None:
        for end in filter(None, ends):
            end()
        world.changed()

    def bring_port_up() -> None:
        if link_up is not None:
            link_up()
        if late_ms:
            world.heap.after(late_ms, resume_forwarding)
        else:
            resume_forwarding()

    return bring_port_up


def _shut_host_down(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Shut the host down as systemd does: the daemon leaves, corosync stops, and the power goes off.

    The host boots when the fault ends, but not before it is off. With the word `reboots`, the daemon knows that.
    """
    machine = world.machines[node]
    boot = machine.boot
    daemon = world.daemons.get(node)
    again = False
    if not machine.powered:
        return None

    def is_same_boot_running() -> bool:
        return machine.powered and machine.boot == boot

    def finish_shutdown() -> None:
        if is_same_boot_running():
            world.checker.loses_power(node, "is shut down")
            world.stop_corosync(node)
            world.power_off(node)
            if again:
                world.heap.after(REBOOT_MS, partial(world.power_on, node))

    def boot_again() -> None:
        nonlocal again
        again = True
        if not is_same_boot_running():
            world.power_on(node)

    def on_daemon_left(_: NodeId) -> None:
        world.heap.after(OFF_MS, finish_shutdown)

    world.ask_to_leave(node, host_stops=True, reboots="reboots" in words)
    world.call_when(lambda _: None if daemon is not None and daemon.alive else node, on_daemon_left)
    mirrored = world.vm_world is not None and node in world.vm_world.options.mirrors
    world.heap.after(
        MIRRORED_STOP_MS if mirrored else STOP_MS, lambda: finish_shutdown() if daemon is not None and daemon.alive else None
    )
    return boot_again


START_FAULTS: dict[str, Fault] = {"cold-start": Fault(power_cycle_all_nodes, 2, (100, 3000, 10_000), _draw_boot_time_words)}
"""Maps the fault names in stories and random runs to their definitions."""
SITE_FAULTS = {"port-down": Fault(_take_switch_port_down), "host-shuts-down": Fault(_shut_host_down)}
"""Only stories and `--aim site` use these faults."""
