"""Keeps libvirt's hook waiting on the target of a user's migration, until the cluster follows it (safety rule 53)."""

import asyncio
from collections.abc import Awaitable, Callable

from corolistener.answers.vms import MayStart
from corolistener.core.model.migration import moves
from corolistener.core.protocol import commands
from corolistener.core.protocol.requests import MoveRequest
from corolistener.core.vms.user_moves import Incoming
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.waiting import until
from corolistener.errors import EffectError, RequestRefused

Ask = Callable[[MoveRequest], Awaitable[None]]
FRESH_S = 1.5
"""The time in which the source notices a new job, and this node clears what an earlier attempt has left."""
REPORT_S = 20.0
CONSENT_S = 40.0
"""The source waits up to 30 s for the volumes and mirrors of the target."""


class Arrival:
    """One question of the hook. The methods return a refusal, or ''.

    `reason` returns why the VM must not arrive now. `ordered` answers for a migration of the cluster's own.
    """

    def __init__(
        self, node: Node, incoming: Incoming, reason: Callable[[], str], ordered: Callable[[], Awaitable[MayStart]]
    ) -> None:
        self._node = node
        self._incoming = incoming
        self._reason = reason
        self._ordered = ordered

    async def answer(self, operation: str, ask: Ask, alive: Callable[[], None]) -> str:
        """`alive` is called each second, to keep the hook waiting."""
        work = asyncio.ensure_future(self._begin(ask) if operation == "migrate" else self._prepare())
        try:
            while not work.done():
                alive()
                await asyncio.wait({work}, timeout=1)
            return work.result()
        finally:
            work.cancel()

    async def _begin(self, ask: Ask) -> str:
        """Answer the operation `migrate`. A migration of the cluster's looks like a user's until its row is here."""
        incoming = self._incoming
        if incoming.is_users():
            await until(self._node.stepped, lambda: not incoming.awaited(), REPORT_S)
            await asyncio.sleep(FRESH_S)
        try:
            if incoming.is_users():
                return await self._follow(ask)
            if why := (await self._ordered())["why"]:
                return why
            if incoming.has_former_name():
                await self._define(transient=False)
        except (RequestRefused, EffectError) as error:
            return error.why
        return ""

    async def _follow(self, ask: Ask) -> str:
        incoming = self._incoming
        row = incoming.row
        job = incoming.job
        assert row is not None
        if why := incoming.refusal():
            return f"{why}; `{commands.about_vm('migrate --to NODE', row.vm.name)}` moves it"
        if job is None or incoming.awaited():
            return f"{incoming.awaited()}; try again"
        await ask(MoveRequest(incoming.name, self._node.config.me, job=job.id))
        await until(self._node.stepped, lambda: not self._reason() or incoming.has_failed(job.id), CONSENT_S)
        if moves.job_of(incoming.row) != job.id:
            return "the cluster has not recorded this migration; try again"
        if why := self._reason():
            return why
        await self._define(job.transient)
        return ""

    async def _prepare(self) -> str:
        """Answer the operation `prepare` of a user's move."""
        await until(self._node.stepped, lambda: not self._reason(), FRESH_S)
        if why := self._reason():
            return why
        if not self._incoming.is_followed():
            return "its move has ended; try again"
        self._node.take([self._incoming.created()])
        if self._node.vms.hypervisor is not None:
            self._node.vms.hypervisor.landed(self._incoming.name)  # libvirt answers that read only after the hook
        return ""

    async def _define(self, transient: bool) -> None:
        row = self._incoming.row
        if row is not None:
            await self._node.vms.expect(row.vm, transient)
