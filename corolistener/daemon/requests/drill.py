"""Handles the verbs of `corolistener drill`, and prepares this node when the core says that it is drilled."""

import asyncio
import contextlib
import os

from corolistener.answers.drill import Prospect
from corolistener.answers.vms import Accepted
from corolistener.core.fencing.drill_results import MEANS
from corolistener.core.protocol.drill import DrillOrder, DrillStep
from corolistener.core.protocol.events import DrillAsked, DrillPrepared
from corolistener.core.protocol.requests import DrillRequest
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.process.clock import now
from corolistener.daemon.requests.operators import Operators, utc_timestamp
from corolistener.host.share_lock import HELD, ShareLock
from corolistener.host.threads import run_in_thread
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.control.fields import NodeNumber, require, require_choice


class Drills:
    """The drills that are commanded at this node, and those of this node."""

    def __init__(self, operators: Operators) -> None:
        self._operators = operators
        self._node = operators.node

    @verb("drill", polled=True)
    async def _handle_drill(
        self,
        request: Request,
        node: NodeNumber,
        step: DrillStep | None = None,
        token: str | None = None,
        boot: str | None = None,
    ) -> Prospect:
        """Report whether `node` may be drilled. With `step`, `token` and `boot`, also give or repeat the order of a drill."""
        if step is not None:
            require(token is not None and boot is not None, "step", "`token` and `boot` beside it", step.value)
            order = DrillOrder(node, replace_control_characters(token or ""), step, replace_control_characters(boot or ""))
            self._node.process_events([DrillAsked(order)])
        return self._node.core.drill_prospect(node, now())

    @verb("drill-result")
    async def _handle_drill_result(self, request: Request, node: NodeNumber, means: str, passed: bool, text: str) -> Accepted:
        """Store whether a `means` of `node` has `passed`, with a `text`."""
        require_choice("means", means, MEANS)
        result = DrillRequest(node, means, passed, utc_timestamp(), replace_control_characters(text))
        return await self._operators.submit_to_master(request, result)

    @verb("drill-clear")
    async def _handle_drill_clear(self, request: Request, node: NodeNumber) -> Accepted:
        """Drop the failed results of `node`."""
        return await self._operators.submit_to_master(request, DrillRequest(node))

    async def run(self) -> None:
        """Keep this node prepared whenever the core prepares a drill. Runs until cancelled."""
        node = self._node
        while True:
            await node.turned.wait_until(lambda: node.core.prepares_drill)
            preparing = asyncio.create_task(self._prepare_and_hold_locks())
            try:
                await node.turned.wait_until(lambda: not node.core.prepares_drill)
            finally:
                preparing.cancel()

    async def _prepare_and_hold_locks(self) -> None:
        with contextlib.ExitStack() as held:
            locks = [
                held.enter_context(ShareLock(each, self._node.config.me)) for each in self._node.vms.lockable_share_paths()
            ]
            await run_in_thread(os.sync)
            states = [await run_in_thread(each.wait_for_first_state) for each in locks]
            locked = (each.directory for each, state in zip(locks, states, strict=True) if state == HELD)
            self._node.process_events([DrillPrepared(tuple(locked))])
            await asyncio.Future()
