"""Keeps the record of the nodes that may run an earlier release (effects/peer/old_nodes), from the levels of the members."""

from functools import partial
from pathlib import Path

from corolistener.core.model.levels import SEALED_SINCE
from corolistener.daemon.node.node import Node
from corolistener.effects.peer import old_nodes
from corolistener.effects.peer.pull_server import PullServer
from corolistener.errors import EffectError
from corolistener.host.threads import detached
from corolistener.host.ticks import tick
from corolistener.ids import NodeId

LOOK_S = 2.0


async def follow(node: Node, server: PullServer | None) -> None:
    """Update the record and the server's copy until cancelled. A node that is away keeps its last known release."""
    conf, written = Path(node.settings.cluster.corosync_conf), None
    old = await detached(partial(old_nodes.read, conf, _others(node)))
    while True:
        levels, others = node.core.levels(), _others(node)
        old = frozenset(each for each in others if (levels[each] < SEALED_SINCE if each in levels else each in old))
        if server is not None:
            server.old_nodes = old
        if old != written:
            if old or written:
                node.log.say("old-protocol", nodes=",".join(map(str, sorted(old))) or "none")
            written = old
            try:
                await detached(partial(old_nodes.write, conf, old))
            except EffectError as error:
                node.log.say("effect-failed", action=error.action, why=error.why)
        await node.turned.when(partial(_differs, node, levels, others))
        await tick(LOOK_S)


def _differs(node: Node, levels: dict[NodeId, int], others: list[NodeId]) -> bool:
    return node.core.levels() != levels or _others(node) != others


def _others(node: Node) -> list[NodeId]:
    return [entry.id for entry in node.core.files().own.nodes if entry.id != node.config.me]
