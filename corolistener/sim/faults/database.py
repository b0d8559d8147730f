"""Faults of the PostgreSQL servers and their data. They need a cluster with `commits=N`."""

from collections.abc import Sequence
from functools import partial

from corolistener.core.protocol.events import RequestMade
from corolistener.core.protocol.requests import AcceptLossRequest
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.databases import Databases
from corolistener.sim.world.world import World


def _require_databases(world: World) -> Databases:
    if world.databases is None:
        raise ValueError("this fault needs a cluster with commits=N")
    return world.databases


def _crash_server(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Kill the server."""
    world.machines[node].kill_duty("database", world.heap.now)
    _require_databases(world).mark_server_stopped(node)


def _break_server(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Kill the server, and let its starts fail."""
    _crash_server(world, node, words)
    _require_databases(world).servers[node].broken = True
    return partial(clear_faults, world, node)


def _isolate_server(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Keep the server from all other servers, as a firewall would. The ring is not affected."""
    _require_databases(world).servers[node].cut = True
    return partial(clear_faults, world, node)


def _wipe_server_data(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Remove the data. With the argument `empty`, the empty database of an installation takes its place."""
    _require_databases(world).replace_data(node, "empty" in words)


def _accept_data_loss(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `corolistener database promote --force` on the node."""
    world.requests += 1
    world.post_event(node, RequestMade(world.requests, AcceptLossRequest(), "root"))


def clear_faults(world: World, node: NodeId) -> None:
    """Clear the faults of a server. Lost data stays lost."""
    if world.databases is not None:
        world.databases.servers[node].broken = world.databases.servers[node].cut = False


DATABASE_FAULTS: dict[str, Fault] = {
    "server-crashes": Fault(_crash_server, 2),
    "server-broken": Fault(_break_server, 2, (4000, 20_000, 40_000)),
    "server-cut": Fault(_isolate_server, 3, (4000, 20_000, 40_000)),
    "data-lost": Fault(_wipe_server_data, 0),
    "loss-accepted": Fault(_accept_data_loss, 0),
}
