"""Lets the daemon's periodic checks share their wake-ups. A wake-up of the event loop costs more than most checks."""

import asyncio
from collections.abc import Awaitable, Callable

When = Callable[[Callable[[], object]], Awaitable[None]]
"""Waits until a condition on the core or the settings has been true. A check that has nothing to do waits there."""


async def sleep_until_tick(period_s: float) -> None:
    """Sleep until the clock reaches the next multiple of `period_s`. Checks with related periods so run together."""
    await asyncio.sleep(period_s - asyncio.get_running_loop().time() % period_s)
