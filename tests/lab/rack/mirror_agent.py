"""Runs the effect for mirrors on a computer of the rack, without a core. The arguments are those of `main`.

A request is a pickled list of actions, which run at once. The answer has their outcomes, the last listing and a count of those.
"""

import asyncio
import pickle
import sys
from pathlib import Path

from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.mirror import network
from corolistener.effects.mirror.effect import MirrorEffect
from corolistener.effects.mirror.steps import Site
from corolistener.errors import EffectError

LIMIT = Path("/run/resync_bandwidth_mib")
"""Stands for that setting."""


def effect_of(me, cidr, handler, post):
    site = Site(
        me=int(me),
        group="vg0",
        handler=handler,
        address=lambda: network.find_mirror_address(cidr, "", ""),
        key=lambda: b"the key of this rack",
        users=lambda paths: [],
        grown=lambda paths, size: None,
        limit_mib=lambda: int(LIMIT.read_text()) if LIMIT.exists() else None,
    )
    return MirrorEffect(site, post, print)


async def outcome_of(effect, action):
    try:
        return await effect.perform(action)
    except EffectError as error:
        return Outcome(Result.FAILED, error.why)


async def main(me: str, cidr: str, port: str, handler: str) -> None:
    listings = []
    effect = effect_of(me, cidr, handler, listings.append)

    async def serve(reader, writer):
        try:
            actions = pickle.loads(bytes.fromhex((await reader.readline()).decode()))
            outcomes = await asyncio.gather(*(outcome_of(effect, each) for each in actions))
            writer.write(pickle.dumps((outcomes, listings[-1], len(listings))).hex().encode())
        finally:
            writer.close()

    effect.open()
    async with asyncio.timeout(120):
        while not listings:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    await (await asyncio.start_server(serve, "127.0.0.1", int(port))).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
