"""Logs a hint if the local corosync exits because the other nodes have a newer corosync.conf.

corosync exits when it joins a cluster with a higher config_version. corosync reports the reason only in its own log, and does
not explain how to fix the problem.
"""

import asyncio
from dataclasses import replace

from corolistener.core.model.view import NO_RING
from corolistener.daemon.node.node import Node
from corolistener.effects.peer.pull import TIMEOUT_S, Answered, PullResult, compare
from corolistener.errors import CorolistenerError
from corolistener.host.threads import detached
from corolistener.host.ticks import tick

LOOK_S, ASK_AGAIN_S, TELL_AGAIN_S, SOON_S = 2.0, 15.0, 60.0, 2.0
WAY_OUT = "corosync exits if a peer has a newer corosync.conf: run `corolistener config pull`, then `systemctl start corosync`"


def answers(node: Node) -> tuple[Answered, ...]:
    """Ask the other nodes for their corosync.conf, and return the answers that arrive within SOON_S. Blocks."""
    asked = _compared(node, SOON_S)
    return asked.answers if asked is not None else ()


async def tell(node: Node) -> None:
    """While corosync is unreachable, log a warning if another node has a newer corosync.conf. Runs until cancelled."""
    while True:
        await node.turned.when(lambda: node.core.ring == NO_RING)
        await tick(LOOK_S)
        if node.core.ring == NO_RING:
            behind = await detached(lambda: _compared(node, TIMEOUT_S))
            if behind is None or behind.chosen is None or behind.local is None:
                await asyncio.sleep(ASK_AGAIN_S)
                continue
            who = next(answer.node for answer in behind.answers if answer.id == behind.chosen)
            versions = {"version": behind.local.version, "newest": behind.chosen.version}
            node.log.say("config-behind", **versions, node=who, why=WAY_OUT)
            await asyncio.sleep(TELL_AGAIN_S)


def _compared(node: Node, timeout_s: float) -> PullResult | None:
    """Compare corosync.conf with the files of the other nodes. Return None if the comparison fails."""
    try:
        return compare(replace(node.asking(), timeout_s=timeout_s))
    except CorolistenerError:
        return None
