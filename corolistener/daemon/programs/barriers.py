"""The request `barrier`: programs on several nodes wait for each other (docs/reference/client.md)."""

import asyncio
import itertools
from collections.abc import Collection
from functools import partial
from typing import Annotated

from msgspec import Meta

from corolistener.answers.programs import NodeIds
from corolistener.core.status.public_state import Outlook
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.programs.port_ring import Entry, PortRing, disallowed_error, no_corosync_error
from corolistener.daemon.programs.port_table import BarrierEnded, Outcome
from corolistener.errors import RequestRefused
from corolistener.wire.control.fields import require_line
from corolistener.wire.control.frames import CLIENT
from corolistener.wire.control.programs import NAME_MOST, BarrierCount, Name
from corolistener.wire.ports import Reached, Withdrawn

WAITING_MOST = 128
"""Maximum number of pending barrier requests on one node. The limit for root is twice as high."""
End = tuple[int, ...] | RequestRefused


class Barriers:
    """Answers the request `barrier`. The constructor registers this request in `sessions`."""

    def __init__(self, sessions: Sessions, ring: PortRing) -> None:
        self._ring = ring
        self._tickets = itertools.count()
        self._waiting: dict[str, tuple[Reached, asyncio.Future[End]]] = {}
        sessions.register_verbs(self)
        ring.on_outcome.append(self._on_ring_outcome)

    @verb("barrier", CLIENT)
    async def _handle_barrier(
        self,
        request: Request,
        name: Name,
        count: BarrierCount | None = None,
        timeout_ms: Annotated[int, Meta(ge=0)] | None = None,
    ) -> NodeIds:
        """Wait at the barrier `name`. Optional: `count` of nodes (default: all members), and `timeout_ms`."""
        require_line("name", name, NAME_MOST)
        limit_s = None if timeout_ms is None else timeout_ms / 1000
        try:
            async with asyncio.timeout(limit_s):
                members = (await self._ring.await_settled_outlook()).members
                if name in self._waiting:
                    raise RequestRefused("address-in-use", f"another program of this node waits at barrier {name}")
                if len(self._waiting) >= WAITING_MOST * (2 if request.session.peer.privileged else 1):
                    raise RequestRefused("busy", f"programs on this node already wait at {len(self._waiting)} barriers")
                reached = Reached(name, next(self._tickets), count or 0, () if count else members)
                return {"nodes": list(await self._wait_at_barrier(reached))}
        except TimeoutError:
            raise RequestRefused("timeout", f"not all nodes have reached barrier {name} in {limit_s:g} s") from None

    async def _wait_at_barrier(self, reached: Reached) -> tuple[int, ...]:
        ended: asyncio.Future[End] = asyncio.get_running_loop().create_future()
        self._waiting[reached.name] = reached, ended
        self._announce_reached(reached)
        try:
            if isinstance(end := await ended, RequestRefused):
                raise end
        except BaseException:
            self._ring.queue_for_sending(Entry(Withdrawn(reached.name)))
            raise
        finally:
            del self._waiting[reached.name]
        return end

    def _announce_reached(self, reached: Reached) -> None:
        self._ring.queue_for_sending(Entry(reached, partial(self._finish_wait, reached)))

    def _pending_future(self, reached: Reached) -> asyncio.Future[End] | None:
        """Return the future of the barrier request `reached`, or None if that request is no longer waiting.

        The whole request is compared, because a later request may reuse the barrier name.
        """
        found = self._waiting.get(reached.name)
        return found[1] if found is not None and found[0] == reached and not found[1].done() else None

    def _finish_wait(self, reached: Reached, end: End | None) -> None:
        if end is not None and (ended := self._pending_future(reached)) is not None:
            ended.set_result(end)

    def _on_ring_outcome(self, outcome: Outcome) -> None:
        if isinstance(outcome, BarrierEnded):
            self._finish_wait(outcome.reached, _member_lost_error(outcome.nodes) if outcome.lost else outcome.nodes)
        elif isinstance(outcome, Reached) and self._pending_future(outcome) is not None:
            self._announce_reached(outcome)

    def on_cluster_changed(self, old: Outlook, new: Outlook) -> None:
        """Fail the waiting barrier requests if corosync or a member is lost, or if this node is quarantined.

        Watching the CPG group is not enough, because a daemon that hangs or is quarantined stays in the group.
        """
        lost = (set(old.members) - set(new.members)) & self._ring.table.members
        for reached, _ in self._waiting.values():
            if not new.connected:
                self._finish_wait(reached, no_corosync_error())
            elif self._ring.me in new.disallowed:
                self._finish_wait(reached, disallowed_error())
            elif lost:
                self._finish_wait(reached, _member_lost_error(lost))


def _member_lost_error(nodes: Collection[int]) -> RequestRefused:
    return RequestRefused("member-lost", f"node {', '.join(map(str, sorted(nodes)))} left before reaching the barrier")
