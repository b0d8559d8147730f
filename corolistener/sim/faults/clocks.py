"""Two faults: a machine is suspended together with its watchdog, or an operator confirms too early that a node is off."""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.world import World

LOOK_MS = 100
SPOKEN_MS = (500, 2000, 4000)
"""Possible delays between an operator's confirmation that a node is off and the actual power-off.

After a confirmation, the cluster waits for one lease plus the grace period before it takes over. Every delay is shorter than
this wait, so the node is off in time.
"""


def _suspend_machine(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Suspend a node that is itself a virtual machine, including its clock, timers and watchdog. The node later resumes as if
    no time had passed."""
    daemon = world.daemons.get(node)
    if world.vm_world is None or not world.vm_world.options.weak or daemon is None or daemon.paused:
        return None
    watchdog = world.vm_world.nodes[node].watchdog
    since = world.heap.now
    machine = world.machines[node]
    boot = machine.boot
    watchdog.pause_timer()
    world.set_machine_frozen(node, True)
    machine.suspended += 1

    def resume_machine() -> None:
        if watchdog.held is not None and world.machines[node].boot == boot:
            world.offset[node] -= world.heap.now - since
        world.set_machine_frozen(node, False)
        world.heap.at(world.heap.now + daemon.pump.core.state.lease.duration_ms + watchdog.timeout_ms, end_clock_allowance)

    def end_clock_allowance() -> None:
        machine.suspended -= 1

    return resume_machine


def _confirm_off_too_early(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Simulate an operator who confirms too early that a node is off.

    corosync hangs on the node, so the node drops out of the ring but keeps acting under its lease. The operator confirms that
    the node is off, and cuts the power only some seconds later.
    """
    vm_world = world.vm_world
    machine = world.machines[node]
    daemon = world.daemons.get(node)
    if (
        vm_world is None
        or daemon is None
        or not daemon.responsive
        or machine.hung
        or not vm_world.nodes[node].hypervisor.answers
    ):
        return None  # skip the fault: an early confirmation is safe only if the node can still stop its VMs and service
    if node not in world.totem.nodes or not world.totem.is_quorate(node):
        return None
    world.totem.set_frozen(node, True)

    def confirm_once_node_is_lost(left: int) -> None:
        witness = [n for n, d in sorted(world.daemons.items()) if n != node and d.responsive and world.totem.nodes.get(n)]
        lost = [
            n for n in witness if world.totem.is_quorate(n) and node not in world.daemons[n].pump.core.state.group.ring_nodes
        ]
        if lost:
            for each in lost:
                vm_world.confirm(each, node)
            world.heap.after(int(words[0]), partial(world.power_off, node))
        elif left:
            world.heap.after(LOOK_MS, partial(confirm_once_node_is_lost, left - 1))
        else:
            world.power_off(node)

    confirm_once_node_is_lost(80)

    def restore_node() -> None:
        world.totem.set_frozen(node, False)
        world.power_on(node)

    return restore_node


def _draw_power_off_delay(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (str(dice.choice(SPOKEN_MS)),)


TIME_FAULTS: dict[str, Fault] = {
    "machine-suspended": Fault(_suspend_machine, 4, (3000, 9000, 25_000, 40_000)),
    "operator-confirms-early": Fault(_confirm_off_too_early, 2, (15_000, 25_000), _draw_power_off_delay),
}
"""Maps the fault names in stories and random runs to their definitions."""
