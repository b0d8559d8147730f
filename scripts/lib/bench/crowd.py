"""Programs for a node, used by bench/clients: `crowd.py crowd IDLE BUSY` and `crowd.py probe SECONDS`."""

import asyncio
import contextlib
import json
import os
import resource
import sys
import time

from corolistener import client
from corolistener.client import aio

LIMIT_S = 60


async def crowd(idle: int, busy: int) -> None:
    """Keep the clients until stdin ends, then print the answers a second. Fails if a client was disconnected."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    sessions = [await aio.connect(timeout_s=LIMIT_S) for _ in range(idle + busy)]
    await asyncio.gather(*(each.subscribe(voter=False) for each in sessions))
    print("connected", flush=True)
    ended, began = asyncio.create_task(asyncio.to_thread(sys.stdin.read)), time.monotonic()

    async def ask(session: aio.Client) -> int:
        answers = 0
        while not ended.done():
            await session.status()
            answers += 1
        return answers

    rate = sum(await asyncio.gather(*map(ask, sessions[:busy]))) / (time.monotonic() - began)
    await asyncio.gather(*(each.flush() for each in sessions))
    print(rate)


def probe(seconds: float) -> None:
    """Print the round trips in ms."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(2))
    took: list[float] = []
    with client.connect_admin(timeout_s=LIMIT_S) as admin:
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end or len(took) < 2:
            admin.flush()
            took.append((time.monotonic() - began) * 1000)
            time.sleep(0.005)
    print(json.dumps(took))


if __name__ == "__main__":
    if sys.argv[1] == "probe":
        probe(float(sys.argv[2]))
    else:
        asyncio.run(crowd(*map(int, sys.argv[2:])))
