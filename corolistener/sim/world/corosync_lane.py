"""Executes the actions that daemons send to the simulated corosync, and reports the link status to the daemons."""

from collections.abc import Iterable

from corolistener.core.protocol.actions import CancelWaitForAll, CastVote, KillNode, StartCorosync, StopCorosync, TellExpected
from corolistener.core.protocol.events import LinksSurveyed, Outcome, Result
from corolistener.ids import NodeId
from corolistener.sim.world.nodes import Nodes

SURVEY_MS = 1000
"""The interval at which a daemon without a lease polls which nodes can reach each other."""

Asked = KillNode | TellExpected | CancelWaitForAll | CastVote | StopCorosync | StartCorosync


def execute_action(world: Nodes, node: NodeId, action: Asked) -> Outcome:
    """Execute the action immediately."""
    match action:
        case KillNode():
            world.kill_corosync(node, action.node)
        case CastVote():
            world.totem.disk_votes.on_cast_vote(node, action)
        case StopCorosync():
            if not _is_link_survey_needed(world):  # resume link polling: the daemon uses it to decide when to restart corosync
                world.heap.after(SURVEY_MS, lambda: _report_link_status(world))
            world.machines[node].out = True
            world.stop_corosync(node)
        case StartCorosync():
            restart_stopped_corosync(world, node)
        case CancelWaitForAll():
            world.totem.cancel_wait_for_all(node)
        case TellExpected() if not world.totem.set_expected_votes(node, action.votes):
            return Outcome(Result.FAILED, "the expected votes are too low or too high for this ring")
        case _:
            pass
    return Outcome(Result.DONE)


def restart_stopped_corosync(world: Nodes, node: NodeId) -> None:
    """Start corosync again after this node's daemon has stopped it."""
    world.machines[node].out = False
    world.start_corosync(node)


def _is_link_survey_needed(world: Nodes) -> bool:
    """Return whether some nodes cannot reach each other, or a daemon has stopped its corosync because of broken links."""
    return bool(world.totem.deaf) or any(machine.out for machine in world.machines.values())


def set_blocked_links(world: Nodes, pairs: Iterable[tuple[NodeId, NodeId]]) -> None:
    """Block the traffic between exactly these pairs of nodes, and start reporting the link status to daemons that poll it."""
    idle = not _is_link_survey_needed(world)
    world.totem.set_blocked_links(pairs)
    if idle and world.totem.deaf:
        _report_link_status(world)


def _report_link_status(world: Nodes) -> None:
    """Report the link status to the daemons that poll it. Repeat every SURVEY_MS while a link is blocked or a daemon keeps its
    corosync stopped."""
    for node, daemon in sorted(world.daemons.items()):
        if daemon.responsive and daemon.pump.core.surveys_links:
            daemon.take(LinksSurveyed(_links_visible_from(world, node)))
    if _is_link_survey_needed(world):
        world.heap.after(SURVEY_MS, lambda: _report_link_status(world))


def _linked_nodes(world: Nodes, node: NodeId) -> tuple[NodeId, ...]:
    """Return the nodes to which this node's corosync has a working link. Returns () if corosync is not running here."""
    running = [other for other, corosync in world.totem.nodes.items() if not corosync.frozen]
    return tuple(sorted(other for other in running if node in running and other != node and world.totem.can_reach(node, other)))


def _links_visible_from(world: Nodes, me: NodeId) -> tuple[tuple[NodeId, tuple[NodeId, ...]], ...]:
    """Return the connected links of this node, and of every other node whose daemon is reachable from this node."""
    answer = [node for node, daemon in world.daemons.items() if daemon.responsive and world.totem.can_reach(me, node)]
    links = {node: _linked_nodes(world, node) for node in {me, *answer}}
    if me not in world.totem.nodes:
        links[me] = tuple(sorted(node for node in answer if node != me))
    return tuple(sorted(links.items()))
