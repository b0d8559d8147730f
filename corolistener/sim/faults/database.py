"""Faults of the PostgreSQL servers and their data. They need a cluster with `commits=N`."""

from collections.abc import Sequence
from functools import partial

from corolistener.core.protocol.events import RequestMade
from corolistener.core.protocol.requests import AcceptLossRequest
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.databases import Databases
from corolistener.sim.world.world import World


def _databases(world: World) -> Databases:
    if world.databases is None:
        raise ValueError("this fault needs a cluster with commits=N")
    return world.databases


def _crashes(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Kill the server."""
    world.machines[node].dies("database", world.heap.now)
    _databases(world).stopped(node)


def _broken(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Kill the server, and let its starts fail."""
    _crashes(world, node, words)
    _databases(world).servers[node].broken = True
    return partial(restore, world, node)


def _cut(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Keep the server from all other servers, as a firewall would. The ring is not affected."""
    _databases(world).servers[node].cut = True
    return partial(restore, world, node)


def _lost(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Remove the data. With the argument `empty`, the empty database of an installation takes its place."""
    _databases(world).reinstall(node, "empty" in words)


def _accepted(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `corolistener database promote --force` on the node."""
    world.requests += 1
    world.observe(node, RequestMade(world.requests, AcceptLossRequest(), "root"))


def restore(world: World, node: NodeId) -> None:
    """Clear the faults of a server. Lost data stays lost."""
    if world.databases is not None:
        world.databases.servers[node].broken = world.databases.servers[node].cut = False


DATABASE_FAULTS: dict[str, Fault] = {
    "server-crashes": Fault(_crashes, 2),
    "server-broken": Fault(_broken, 2, (4000, 20_000, 40_000)),
    "server-cut": Fault(_cut, 3, (4000, 20_000, 40_000)),
    "data-lost": Fault(_lost, 0),
    "loss-accepted": Fault(_accepted, 0),
}
