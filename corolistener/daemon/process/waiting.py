"""Lets a request wait for a state of the core without polling."""

import asyncio
from collections.abc import Callable

StepCallbacks = list[Callable[[], object]]


async def until(stepped: StepCallbacks, condition: Callable[[], bool], timeout_s: float | None) -> bool:
    """Wait until `condition` is true. Return False if it is still false after `timeout_s` seconds (None means no timeout).

    `stepped` is a list of callbacks that run after each change of state. It is usually `Node.stepped`. The condition is
    evaluated immediately, after each such change, and at the timeout. The evaluation happens in the caller's task. So the
    caller gets any exception, and the result is still valid when this function returns.
    """
    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    deadline = None if timeout_s is None else loop.time() + timeout_s
    stepped.append(woken.set)
    try:
        while not condition():
            woken.clear()
            try:
                async with asyncio.timeout_at(deadline):
                    await woken.wait()
            except TimeoutError:
                return condition()
        return True
    finally:
        stepped.remove(woken.set)
