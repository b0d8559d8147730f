"""Faults outside the assumptions of safety.md: an operator or a fence agent declares a node off while its VMs still run.

The cluster then cannot prevent a VM from running on two nodes. The checkers require that one instance stops as soon as the
node's daemon works again.
"""

from collections.abc import Sequence
from functools import partial

from corolistener.core.model.config import ProofKind
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.world import World

CONFIRMS_AFTER_MS = 9000
"""How long the operator waits before confirming that a node is off. After this time the node has left the ring, and even the
longest lease of the random runs has expired."""


def _falsely_report_node_off(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Isolate a node and pause its daemon, so that its VMs keep running. Then make a false report that the node is off.

    `words[0]` selects the source of the report: an `operator` who confirms without checking, or a fence `agent` that reports
    success too early.
    """
    vm_world = world.vm_world
    daemon = world.daemons.get(node)
    if vm_world is None or daemon is None or not daemon.responsive or ProofKind.SUSPEND in vm_world.options.proofs:
        return None
    world.totem.cut([[node]])
    world.pause(node)
    agent = vm_world.nodes[node].agent
    errs = partial(_try_to_misjudge_node, world, daemon)

    def confirm_falsely() -> None:
        for at in sorted(world.daemons.keys() - {node}) if errs() else ():
            vm_world.confirm(at, node)

    def reconnect_node() -> None:
        agent.reports_early = lambda: False
        world.totem.cut([])
        world.go_on(node)

    if words[0] == "agent":
        agent.reports_early = errs
    else:
        world.heap.after(CONFIRMS_AFTER_MS, confirm_falsely)
    return reconnect_node


def _try_to_misjudge_node(world: World, daemon: Daemon) -> bool:
    """Return whether the node may be falsely reported as off now. If so, allow its running VMs to also run on another node.

    The false report must affect only these VMs, so that all other checks stay strict. Therefore the node must not run the
    service, hold a lease, or be starting or receiving a VM.
    """
    assert world.vm_world is not None
    machine = daemon.machine
    hypervisor = world.vm_world.nodes[daemon.machine.id].hypervisor
    busy = hypervisor.jobs or any(instance.arriving for instance in hypervisor.instances.values())
    leased = machine.suspended or daemon.pump.core.state.lease.is_valid(daemon.now())
    if not daemon.alive or not daemon.paused or machine.service or machine.primary or busy or leased:
        return False
    world.vm_world.executions.mark_node_vms_rogue(machine.id)
    return True


ERROR_FAULTS: dict[str, Fault] = {
    "node-misjudged": Fault(
        _falsely_report_node_off, 1, (20_000, 30_000), lambda dice, nodes: (dice.choice(("operator", "agent")),)
    ),
}
"""Maps the fault names in stories and random runs to their definitions."""
