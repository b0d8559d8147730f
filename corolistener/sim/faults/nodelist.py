"""Changes of the nodelist while the cluster is running and managing VMs.

An operator adds a machine and starts it, or removes a powered-off node and adds it again later. Like a real operator, the
simulated operator sends each request to any node that responds, and retries until the request succeeds.
"""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.model.config import ConfigId
from corolistener.core.model.edits import AddNode, RemoveNode
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Drawn, Fault, Undo
from corolistener.sim.machine.conffile import parse_cluster
from corolistener.sim.world.world import World

ADDRESS = "172.31.224.%d"
AGAIN_MS = 2000
REMOVALS = 12
"""The number of times that an operator tries to remove a node."""
AWAY_MS = (4000, 20_000, 40_000)


def current_conf_if_listed(world: World, node: NodeId) -> bytes | None:
    """Return the cluster's current corosync.conf, for copying to the new node; None if the file does not list that node yet."""
    newest = _newest_agreed_conf(world)
    return newest if newest and parse_cluster(newest).find_node(node) is not None else None


def _newest_agreed_conf(world: World) -> bytes:
    return max((_agreed_conf_of(world, other) for other in world.daemons), default=(ConfigId(), b""))[1]


def _agreed_conf_of(world: World, node: NodeId) -> tuple[ConfigId, bytes]:
    cluster, text = world.machines[node].disk.load()
    agreed = world.daemons[node].pump.core.state.in_force.file
    return (agreed, text) if cluster.id == agreed else (ConfigId(), b"")


def try_to_join(world: World, node: NodeId) -> bool:
    """Make one attempt to add the node to the cluster. If the cluster's current corosync.conf already lists the node, copy the
    file to the node, start the machine and return True."""
    machine = world.machines[node]
    text = current_conf_if_listed(world, node)
    if text is None:
        if _are_all_listed_nodes_up(world):  # add one node at a time: an added node that is still off puts the quorum at risk
            _ask_another_node(world, node, AddNode(ADDRESS % node, node))
        return False
    if not machine.powered:
        machine.disk.text = text
        world.power_on(node)
    return True


def _are_all_listed_nodes_up(world: World) -> bool:
    newest = _newest_agreed_conf(world)
    listed = {entry.id for entry in parse_cluster(newest).nodes} if newest else set[NodeId]()
    rings = {world.totem.nodes[node].ring.nodes if node in world.totem.nodes else () for node in listed}
    return len(rings) == 1 and listed <= world.daemons.keys()


def _ask_another_node(world: World, node: NodeId, change: AddNode | RemoveNode) -> None:
    """Send the request to a node other than `node`. Each attempt uses the next node in turn."""
    others = [other for other in sorted(world.daemons) if other != node]
    if others:
        world.ask(others[world.requests % len(others)], change)


def retry_until_joined(world: World, node: NodeId) -> None:
    """Keep trying to add the node to the cluster until the addition succeeds."""
    if not try_to_join(world, node):
        world.heap.after(AGAIN_MS, partial(retry_until_joined, world, node))


def _add_node(world: World, node: NodeId, words: Sequence[str]) -> None:
    retry_until_joined(world, node)


def _remove_node(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Switch the node off and remove it from the nodelist. When the fault ends, the node is added again and started."""
    world.power_off(node)
    gone = True

    def retry_removal(tries: int) -> None:
        others = [other for other in world.daemons if other != node]
        if gone and others and tries and current_conf_if_listed(world, node) is not None:
            _ask_another_node(world, node, RemoveNode(node))
        if gone and tries:
            world.heap.after(AGAIN_MS, partial(retry_removal, tries - 1))

    def add_node_again() -> None:
        nonlocal gone
        gone = False
        retry_until_joined(world, node)

    retry_removal(REMOVALS)
    return add_node_again


def nodes_off_or_unlisted(world: World) -> list[NodeId]:
    """Return the nodes that are powered off or missing from the cluster's current corosync.conf."""
    return [
        node for node, machine in world.machines.items() if not machine.powered or current_conf_if_listed(world, node) is None
    ]


LIST_FAULTS: dict[str, Fault] = {"node-joins": Fault(_add_node), "node-removed": Fault(_remove_node, 1, AWAY_MS)}


def draw_nodelist_changes(seed: int, nodes: Sequence[NodeId], now: int, ends: int) -> tuple[tuple[NodeId, ...], list[Drawn]]:
    """Choose which nodes are added or removed during the run, and when. At most a quarter of all runs have such changes.

    A separate random generator is used, so that these choices do not change the other values generated from the seed.
    """
    dice = Random(f"lists of {seed}")
    if len(nodes) < 3 or dice.random() < 0.75:
        return (), []
    later = tuple(sorted(dice.sample(nodes, min(len(nodes) - 2, dice.choice((0, 1, 1, 2, 4))))))
    found: list[Drawn] = []
    at = dice.randint(now, ends)
    for node in later:
        found.append((at, "node-joins", f"n{node}", (), None))
        at = dice.choice((at, dice.randint(now, ends)))
    for _ in range(dice.choice((0, 1, 1, 2))):
        found.append((dice.randint(now, ends), "node-removed", f"n{dice.choice(nodes)}", (), dice.choice(AWAY_MS)))
    return later, found
