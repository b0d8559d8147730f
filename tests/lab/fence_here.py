"""Run the fence effect on a lab node, as the daemon there would have it, for one order. `fence_here.py off|test NODEID`

Prints JSON: [result, log entries]. The result of `off` is [result, reason], that of `test` is what each agent reported. Waits
until the node is switched on again, which the daemon itself does not wait for.
"""

import asyncio
import json
import sys

from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import Fence, Until
from corolistener.daemon.start import find_local_node
from corolistener.effects.fencing.agents import FenceAgents
from corolistener.effects.peer.hearing import Hearing
from corolistener.errors import EffectError
from corolistener.ids import Instant, NodeId, Ticket
from corolistener.settings import schema

MOST_S = 120


async def main(order: str, node: NodeId) -> None:
    given = schema.load()
    me, cluster = find_local_node(given)
    told: list[tuple[str, dict[str, str]]] = []
    names = {entry.id: entry.name for entry in cluster.nodes}
    effect = FenceAgents(
        given.agents, names, me, Hearing().is_node_heard, lambda code, fields: told.append((code, dict(fields)))
    )
    came: object
    try:
        if order == "test":
            came = await effect.query_power_states(node)
        else:
            outcome = await effect.perform(Fence(Ticket(1), node, "", Until(RingId(1, me), Instant(1 << 40))))
            came = [outcome.result.value, outcome.why]
    except EffectError as error:
        came = ["failed", error.why]
    for _ in range(MOST_S * 10):
        if len(asyncio.all_tasks()) == 1:
            break
        await asyncio.sleep(0.1)
    await effect.close()
    print(json.dumps([came, told]))


asyncio.run(main(sys.argv[1], NodeId(int(sys.argv[2]))))
