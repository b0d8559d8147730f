"""Lets a request or a background task wait for a state of the core without polling."""

import asyncio
from collections.abc import Callable

StepCallbacks = list[Callable[[], object]]


async def wait_until(stepped: StepCallbacks, condition: Callable[[], bool], timeout_s: float | None) -> bool:
    """Wait until `condition` is true. Return False if it is still false after `timeout_s` seconds (None means no timeout).

    `stepped` is a list of callbacks that run after each change of state. It is usually `Node.stepped`. The condition is
    evaluated immediately, after each such change, and at the timeout. The evaluation happens in the caller's task. So the
    caller gets any exception, and the result is still valid when this function returns.
    """
    loop = asyncio.get_running_loop()
    woken = asyncio.Event()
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


class Turned:
    """Callbacks that run after the steps of the core, except those that have only handled heartbeats."""

    def __init__(self) -> None:
        self.callbacks: StepCallbacks = []
        self._turns = -1

    def check_for_new_turn(self, turns: int) -> bool:
        """Return whether `Core.turns` has changed since the last call."""
        before, self._turns = self._turns, turns
        return turns != before

    def run_callbacks(self) -> None:
        """Run the callbacks."""
        for callback in self.callbacks:
            callback()

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Wait until `condition` has been true. It may be false again when this function returns.

        This is for waits that last for months: the callback evaluates the condition, so the task does not wake up after each
        change. The condition must be cheap.
        """
        woken = asyncio.Event()

        def wake_if_true() -> None:
            try:
                if condition():
                    woken.set()
            except Exception:  # noqa: BLE001 - an exception must reach the waiting task, not the step
                woken.set()

        self.callbacks.append(wake_if_true)
        try:
            if not condition():
                await woken.wait()
                condition()  # raises what `wake_if_true` has caught
        finally:
            self.callbacks.remove(wake_if_true)
