"""Pings a lost node before its locks are ended. A machine answers also without corosync and without a daemon."""

import asyncio
from collections.abc import Collection
from functools import partial

from corolistener.effects.addresses import echo
from corolistener.host.local_node import own_addresses
from corolistener.host.resolver import resolve_ring_addresses
from corolistener.host.threads import run_in_thread

ROUNDS = 2
ROUND_S = 0.1
"""Short, because a VM that is starting reaches its image meanwhile."""
ANY_DEVICE = ""


async def require_no_ping_answer(addresses: Collection[str]) -> None:
    """Raise OSError if another machine answers at one of these addresses or names."""
    targets = await run_in_thread(partial(_resolve_remote_addresses, addresses))
    for _ in range(ROUNDS):
        if any(await asyncio.gather(*(echo.answers_ping(each, ANY_DEVICE, ROUND_S) for each in targets))):
            raise OSError("the node answers a ping, so it may need its locks")


def _resolve_remote_addresses(addresses: Collection[str]) -> list[str]:
    """Resolve the addresses, and leave out those of this machine. A mount's `clientaddr` may be 0.0.0.0, which would reach this
    machine."""
    found = {each for known in resolve_ring_addresses(addresses).values() for each in known}
    return [str(each) for each in found.difference(own_addresses()) if not each.is_unspecified]
