"""Runs the effects' coroutines for the engine. Each action that is not cancelled reports exactly one outcome, even on error."""

import asyncio
import contextlib
import traceback
from collections.abc import Awaitable, Callable
from typing import Any

from corolistener.core.protocol.actions import TicketedAction
from corolistener.core.protocol.events import Outcome, Result
from corolistener.daemon.process.log import Log
from corolistener.engine.ports import Cancel, Finish
from corolistener.errors import EffectError

Perform = Callable[[Any], Awaitable[Outcome]]


class AsyncEffect:
    """Runs the actions of one lane as asyncio tasks.

    The callback `kick` is called after each outcome, so that the core processes the outcome.
    """

    def __init__(self, perform: Perform, kick: Callable[[], None], log: Log) -> None:
        self._perform = perform
        self._kick = kick
        self._log = log
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        task = asyncio.get_running_loop().create_task(self._perform_and_report(action, finish))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

        def cancel() -> None:
            task.cancel()

        return cancel

    async def _perform_and_report(self, action: TicketedAction, finish: Finish) -> None:
        try:
            outcome = await self._perform(action)
        except EffectError as error:
            outcome = Outcome(Result.FAILED, error.why)
        except Exception as error:  # noqa: BLE001 - an unexpected error in an effect must not crash the daemon
            self._log.say("bug", action=type(action).__name__, trace=traceback.format_exc())
            outcome = Outcome(Result.FAILED, f"{type(error).__name__}: {error}")
        finish(outcome)
        self._kick()


class ImmediateEffect(AsyncEffect):
    """Runs actions that never wait, during the call of `start`. A task would begin only after all queued events."""

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        with contextlib.closing(self._perform_and_report(action, finish)) as running, contextlib.suppress(StopIteration):
            running.send(None)
            raise RuntimeError("an immediate effect must not wait")
        return lambda: None
