"""Requests that let a program act as this node's quorum device, through votequorum's qdevice calls (client.md)."""

import asyncio
import contextlib
import select
import time
from collections.abc import Callable
from functools import partial
from typing import Annotated, TypeVar

from msgspec import Meta

from corolistener.answers.programs import Counted, OwnDevice
from corolistener.coroconf.facts import ARBITER
from corolistener.corosync import votequorum
from corolistener.corosync.cmap import Cmap
from corolistener.corosync.errors import Access, CsError, Exist, MessageError, NotExist, TryAgain
from corolistener.corosync.values import RingId
from corolistener.corosync.votequorum import Flag, NodelistChanged, VoteQuorum
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.errors import RequestRefused
from corolistener.host.threads import ThreadLimit
from corolistener.wire.control.fields import require_line
from corolistener.wire.control.programs import NAME_MOST, Name

CALL_S = 30.0
AGAIN_S = 0.02
T = TypeVar("T")


class QuorumDevice:
    """Handles the quorum device requests of local programs.

    The device is registered in corosync, so the registration outlives both the program's session and the daemon.
    """

    def __init__(self, sessions: Sessions) -> None:
        self._threads = ThreadLimit(1)
        self._ring: RingId | None = None
        """The ring id at the last poll or registration. The program decides its next vote while this or a newer ring exists."""
        sessions.register_verbs(self)

    async def _call_votequorum(self, call: Callable[[VoteQuorum], T]) -> T:
        """Run `call` in a thread, one call at a time."""
        try:
            async with asyncio.timeout(CALL_S):
                result = await self._threads.run_in_thread(partial(_call_on_new_connection, call))
        except TimeoutError:
            raise RequestRefused("no-corosync", f"corosync has not answered for {CALL_S:g} s") from None
        if isinstance(result, RequestRefused):
            raise result
        return result

    @verb("quorum-device-register")
    async def _handle_register(
        self, request: Request, name: Name, votes: Annotated[int, Meta(ge=1, lt=2**32)] | None = None
    ) -> None:
        """Register this node's quorum device as `name`. Optional: `votes`, which must match corosync.conf."""
        require_line("name", name, NAME_MOST)

        def register_device(handle: VoteQuorum) -> None:
            _refuse_if_arbiter()
            info = handle.getinfo(0)
            if not info.qdevice_votes:
                raise _not_configured_error()
            if votes not in (None, info.qdevice_votes):
                why = f"corosync.conf gives the device {info.qdevice_votes} votes, not {votes}: see quorum.device.votes"
                raise RequestRefused("bad-request", why)
            try:
                handle.qdevice_register(name)
            except Exist:
                raise RequestRefused("address-in-use", f"the cluster's quorum device is {info.qdevice_name}") from None
            except Access:
                raise _not_configured_error() from None
            self._ring = _query_current_ring(handle).ring

        await self._call_votequorum(register_device)

    @verb("quorum-device-poll", polled=True)
    async def _handle_poll(self, request: Request, alive: bool) -> Counted:
        """Cast the device's votes if `alive` is true, else withhold them."""

        def poll_device(handle: VoteQuorum) -> Counted:
            name = _require_device_name(handle)
            before, self._ring = self._ring, _query_current_ring(handle).ring
            # Ignore a vote that was decided before the ring changed: after a partition, such a vote could make both sides
            # quorate.
            if alive and before != self._ring:
                return {"counted": False}
            try:
                handle.qdevice_poll(name, alive, self._ring)
            except MessageError:  # the ring has changed again
                return {"counted": False}
            return {"counted": True}

        return await self._call_votequorum(poll_device)

    @verb("quorum-device-unregister")
    async def _handle_unregister(self, request: Request) -> None:
        """Remove this node's quorum device."""
        await self._call_votequorum(lambda handle: handle.qdevice_unregister(_require_device_name(handle)))

    @verb("quorum-device", polled=True)
    async def _handle_quorum_device(self, request: Request) -> OwnDevice:
        """Describe this node's quorum device."""
        return await self._call_votequorum(_describe_device)


def _call_on_new_connection(call: Callable[[VoteQuorum], T]) -> T | RequestRefused:
    """Run `call` on a new votequorum connection, and retry while corosync is busy.

    A RequestRefused is returned instead of raised: if the client has disconnected, no task is left to retrieve an exception.
    """
    end = time.monotonic() + CALL_S
    while True:
        try:
            with VoteQuorum() as handle:
                return call(handle)
        except RequestRefused as refusal:
            return refusal
        except CsError as error:
            if not isinstance(error, TryAgain) or time.monotonic() > end:
                return RequestRefused("no-corosync", str(error))
            time.sleep(AGAIN_S)


def _query_current_ring(handle: VoteQuorum) -> NodelistChanged:
    """Ask votequorum for the current ring.

    The ring id in the core can be stale: corosync does not report a new ring to the core while votequorum waits for the quorum
    device to poll.
    """
    handle.trackstart(changes=False)
    while select.select([handle], [], [], CALL_S)[0]:
        for value in handle.dispatch():
            if isinstance(value, votequorum.NodelistChanged):
                return value
    raise RequestRefused("no-corosync", "corosync does not report its ring")


def _refuse_if_arbiter() -> None:
    """Raise RequestRefused if the heartbeat disk is the quorum device. A node has one quorum device, and a program's vote would
    replace the arbiter's."""
    with Cmap() as values, contextlib.suppress(NotExist):
        if values.get("quorum.device.model") == ARBITER:
            why = "the heartbeat disk is this cluster's quorum device: set [disk] arbiter = false on all nodes to use another"
            raise RequestRefused("address-in-use", why)


def _require_device_name(handle: VoteQuorum) -> str:
    _refuse_if_arbiter()
    info = handle.getinfo(0)
    if Flag.QDEVICE_REGISTERED not in info.flags:
        raise RequestRefused("no-device", "this node has no quorum device: register one first")
    return info.qdevice_name


def _describe_device(handle: VoteQuorum) -> OwnDevice:
    info = handle.getinfo(0)
    if Flag.QDEVICE_REGISTERED not in info.flags:
        return {"device": None}
    alive = Flag.QDEVICE_ALIVE in info.flags
    voting = Flag.QDEVICE_CAST_VOTE in info.flags
    name = info.qdevice_name
    votes = info.qdevice_votes
    members = _query_current_ring(handle).nodes
    return {"device": {"name": name, "votes": votes, "alive": alive, "voting": voting, "members": sorted(members)}}


def _not_configured_error() -> RequestRefused:
    return RequestRefused("not-configured", "corosync runs without a quorum device: set quorum.device.model and .votes")
