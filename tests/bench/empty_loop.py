"""The floor of the processor time at rest: a program that sends and receives the daemon's heartbeats, and does nothing else.

It decodes nothing, decides nothing, checks nothing and has no keeper. It prints "ready" when it has joined its group.
"""

import asyncio
import contextlib

from corolistener.corosync.cpg import Cpg
from corolistener.corosync.errors import TryAgain
from corolistener.host import realtime

HEARTBEAT_S, HEARTBEAT = 0.5, bytes(100)


async def beat(group: Cpg) -> None:
    """Send heartbeats, and drop all that arrive."""
    asyncio.get_running_loop().add_reader(group.fileno(), group.dispatch)
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        with contextlib.suppress(TryAgain):
            group.mcast(HEARTBEAT)


if __name__ == "__main__":
    with Cpg() as joined:
        joined.join("empty")
        realtime.enter()
        print("ready", flush=True)
        asyncio.run(beat(joined))
