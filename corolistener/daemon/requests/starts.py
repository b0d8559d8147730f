"""Answers libvirt's hook about a start on this node, and about a migration back into the cluster (safety rule 55).

The hypervisor needs some milliseconds to report a user's start. If the VM is moved to another node just then, only the hook and
the image locks prevent a second start. The hook knows a disk by its name in the definition. If another VM names that disk
through a link, only the image lock refuses it.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from corolistener.answers.vms import MayStart
from corolistener.core.model.migration import outside
from corolistener.core.protocol.events import RequestMade, StartAsked
from corolistener.core.protocol.requests import MoveRequest, StartRequest
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.clock import now
from corolistener.daemon.process.waiting import wait_until
from corolistener.daemon.requests.votes import Progress
from corolistener.errors import RequestRefused
from corolistener.ids import VmName

PREPARE_MS = 10_000
"""How long after the operation `migrate` of libvirt's hook the operation `prepare` may follow."""
MAY_S = 1.0
"""Seconds that a `may-start` request waits for permission before it is refused. The wait is needed because the ledger change
that allows the start may still be in flight."""
ACTIVATION_S = 4.0
"""Replaces MAY_S if volumes must be activated first, or a deleted VM must free its name. A client waits 5 s."""
PROMOTION_ROUNDS = 8
"""How often it first waits ACTIVATION_S for the promotion of a mirror. A progress report follows each round."""

Ask = Callable[[Callable[[int], RequestMade], Progress], Awaitable[object]]


class Starts:
    """`ask` sends a request to the master, and raises RequestRefused. `by` names the user behind a question."""

    def __init__(self, node: Node, ask: Ask, by: Callable[[Request], str]) -> None:
        self.node = node
        self._ask = ask
        self._by = by
        self._returning: dict[str, int] = {}

    def consume_return_permit(self, uuid: str) -> bool:
        """Return True once after `answer_return` has admitted this VM."""
        return now() < self._returning.pop(uuid, 0)

    async def answer_start(
        self, request: Request, name: VmName, uuid: str, sharing: tuple[VmName, ...], returns: bool = False
    ) -> MayStart:
        if request.session.peer.uid == 0 and (why := self.node.core.overcommit_refusal(name, uuid)):
            return {"may": False, "why": why}
        if request.session.peer.uid == 0 and self.node.core.is_start_a_placement_request(name, uuid):
            claim = StartRequest(name, self.node.config.me)
            by = self._by(request)
            try:
                await self._ask(lambda number: RequestMade(number, claim, by), lambda _: None)
            except RequestRefused as refused:
                return {"may": False, "why": refused.why}
        reason = partial(self.node.reason_not_to_start, name, uuid, sharing, returns)
        activates = self.node.config.vms.activation and request.session.peer.uid == 0
        if activates:
            self.node.process_events([StartAsked(name, uuid)])
        if request.session.peer.uid == 0:
            await self._await_mirror_promotion(name, request.progress)
        row = self.node.core.version_and_placements()[1].get(name)
        replaces = row is not None and row.node == self.node.config.me and not row.vm.matches_uuid(uuid)
        limit_s = ACTIVATION_S if activates or replaces or returns else MAY_S
        why = "" if await wait_until(self.node.stepped, lambda: not reason(), limit_s) else reason()
        return {"may": not why, "why": why}

    async def answer_return(self, request: Request, name: VmName, uuid: str, sharing: tuple[VmName, ...]) -> MayStart:
        """Answer for a VM that migrates back into the cluster. The hook's next question looks like that of a start."""
        move = MoveRequest(name, self.node.config.me, job=outside.RETURN)
        try:
            await self._ask(lambda number: RequestMade(number, move, f"libvirt, as {self._by(request)}"), lambda _: None)
        except RequestRefused as refused:
            return {"may": False, "why": refused.why}
        request.progress({"code": "waiting"})
        answer = await self.answer_start(request, name, uuid, sharing, returns=True)
        if answer["may"]:
            self._returning[uuid] = now() + PREPARE_MS
        return answer

    async def _await_mirror_promotion(self, name: VmName, progress: Progress) -> None:
        for _ in range(PROMOTION_ROUNDS):
            if not self.node.core.is_mirror_promotion_pending(name):
                return
            await wait_until(self.node.stepped, lambda: not self.node.core.is_mirror_promotion_pending(name), ACTIVATION_S)
            progress({"code": "waiting"})
