"""Simulates the cleanup program (cli/let_go), the service settings, and the check of whether a node can be master."""

from corolistener.core.model.config import Serving
from corolistener.core.protocol.events import Departure, Probed
from corolistener.core.protocol.messages import DutiesReleased
from corolistener.ids import NodeId
from corolistener.sim.corosync.rings import Item
from corolistener.sim.world.nodes import Nodes
from corolistener.wire import ring as wire

PROBE_MS = (2000, 100, 5000)
LET_GO_PID = 80_000
SAYING_MS = 30
"""How long the cleanup program (cli/let_go) stays in the CPG group, in ms."""


def clean_up_after_final_exit(world: Nodes, node: NodeId) -> None:
    """Simulate cli/let_go after a daemon's final exit: release cloud IP, locks and service, and inform the other nodes."""
    if world.machines[node].barred:
        release_duties(world, node)


def release_duties(world: Nodes, node: NodeId) -> None:
    """Do the work of `clean_up_after_final_exit`, even if another daemon will follow."""
    machine = world.machines[node]
    if not machine.powered or node in world.daemons:
        return
    world.tell(node, "lets go")
    machine.release_duties()
    world.changed()
    announce_duties_released(world, node)


def announce_duties_released(world: Nodes, node: NodeId) -> None:
    """Announce that this node holds nothing, unless corosync is down or a daemon is in the group."""
    if node not in world.totem.nodes or (node in world.daemons and world.daemons[node].connected):
        return
    corosync = world.totem.nodes[node]
    # The program has a connection of its own. Its exit must not disconnect a daemon that has started in the meantime.
    world.totem.inject_item(Item(node, life=-1, pid=LET_GO_PID))
    world.totem.inject_item(Item(node, wire.encode(DutiesReleased(LET_GO_PID)), pid=LET_GO_PID))

    def leave_group() -> None:
        if world.totem.nodes.get(node) is corosync:
            world.totem.inject_item(Item(node, reason=Departure.LEAVE, pid=LET_GO_PID))

    world.heap.after(SAYING_MS, leave_group)


def set_service_config(world: Nodes, node: NodeId, serving: Serving) -> None:
    """Change the settings of the service on this node."""
    world.serving[node] = serving
    if node in world.daemons:
        world.reconfigure_daemon(node, serving=serving)


def schedule_probe(world: Nodes, node: NodeId) -> None:
    """Schedule the daemon's check of whether this node is able to become master."""
    daemon = world.daemons.get(node)
    machine = world.machines[node]

    def report_probe_result() -> None:
        if daemon is not None and world.daemons.get(node) is daemon:
            daemon.take(Probed(machine.reasons_unfit_for_master(world.options.cloud is not None), machine.state_disk_error))

    if not machine.reasons_unfit_for_master(world.options.cloud is not None):
        machine.able_since = world.heap.now
    world.heap.after(world.chance.draw_between(*PROBE_MS), report_probe_result)
