"""Keeps libvirt's hook waiting on the target of a migration, and carries out the steps of engine/arrival."""

import asyncio
from collections.abc import Awaitable, Callable

from corolistener.answers.vms import MayStart
from corolistener.core.protocol.requests import MoveRequest
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.waiting import wait_until
from corolistener.engine.arrival import Announce, AskMaster, CheckStart, Define, Step, Steps, Wait
from corolistener.errors import EffectError, RequestRefused

Ask = Callable[[MoveRequest], Awaitable[None]]


class WaitingHook:
    """One question of the hook. `ask` sends a request to the master, and raises RequestRefused."""

    def __init__(self, node: Node, ask: Ask, may_start: Callable[[], Awaitable[MayStart]]) -> None:
        self._node = node
        self._ask = ask
        self._may_start = may_start

    async def run_with_keepalive(self, steps: Steps, alive: Callable[[], None]) -> str:
        """Carry out the steps. Return a refusal, or ''. `alive` is called each second, to keep the hook waiting."""
        work = asyncio.ensure_future(self._run_steps(steps))
        try:
            while not work.done():
                alive()
                await asyncio.wait({work}, timeout=1)
            return work.result()
        finally:
            work.cancel()

    async def _run_steps(self, steps: Steps) -> str:
        try:
            step = next(steps)
            while True:
                step = steps.send(await self._perform_step(step))
        except StopIteration as end:
            return str(end.value)

    async def _perform_step(self, step: Step) -> str:
        node = self._node
        try:
            match step:
                case Wait(most_ms, condition):
                    await wait_until(node.stepped, condition, most_ms / 1000)
                case AskMaster(move):
                    await self._ask(move)
                case CheckStart():
                    return (await self._may_start())["why"]
                case Define(vm, transient):
                    await node.vms.define_incoming_vm(vm, transient)
                case Announce(created):
                    node.process_events([created])
                    if node.vms.hypervisor is not None:
                        node.vms.hypervisor.on_call_finished(created.name)  # libvirt answers that read only after the hook
        except (RequestRefused, EffectError) as error:
            return error.why
        return ""
