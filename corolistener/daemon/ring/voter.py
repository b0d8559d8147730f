"""Serves votequorum's device interface for the arbiter on the heartbeat disk (core/disk/arbiter).

corosync delays every new ring until the device has polled with that ring's id. So a thread of its own polls, at the daemon's
priority. It waits neither for the disk nor for the core: the core's last action says for which rings the device votes.
"""

import contextlib
import os
import select
import threading
import time
from collections.abc import Callable

from corolistener.core.protocol.actions import CastVote
from corolistener.coroconf.facts import ARBITER
from corolistener.corosync.errors import CsError, LibraryUnavailable, MessageError, NotExist, TryAgain
from corolistener.corosync.votequorum import NodelistChanged, VoteQuorum
from corolistener.host import realtime
from corolistener.ids import NodeId

POLL_S = 1.0
AGAIN_S = 0.02
RECONNECT_S = 0.2


class Voter:
    """This node's quorum device. `failed` is called in the thread, once for each new reason why corosync refuses."""

    def __init__(self, failed: Callable[[str], None]) -> None:
        self._failed = failed
        self._why = ""
        self._order: CastVote | None = None
        self._wake = -1

    def set_vote(self, order: CastVote) -> None:
        """Vote by `order` from now on. Never blocks."""
        first = self._order is None
        self._order = order
        if first:
            self._wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            threading.Thread(target=self._keep_connected, name="voter", daemon=True).start()
        os.eventfd_write(self._wake, 1)

    def _keep_connected(self) -> None:
        with contextlib.suppress(OSError):  # the main thread already logs a failure to get real-time priority
            realtime.raise_thread_priority()
        while True:
            try:
                with VoteQuorum() as handle:
                    self._keep_polling(handle)
            except (LibraryUnavailable, TryAgain):
                pass  # the daemon logs the loss of corosync elsewhere
            except CsError as error:
                if str(error) != self._why:
                    self._failed(str(error))
                self._why = str(error)
            time.sleep(RECONNECT_S)

    def _keep_polling(self, handle: VoteQuorum) -> None:
        """Poll after every ring change and every new order, and once in POLL_S. Raises CsError."""
        handle.trackstart()
        ring: NodelistChanged | None = None
        registered = False
        pause = 0.0
        while True:
            if self._wake in select.select([handle.fileno(), self._wake], [], [], pause)[0]:
                os.eventfd_read(self._wake)
            ring = next((each for each in reversed(handle.dispatch()) if isinstance(each, NodelistChanged)), ring)
            try:
                registered = self._poll_device(handle, ring, registered)
                pause = POLL_S
            except (TryAgain, MessageError):  # corosync is busy, or has a newer ring
                pause = AGAIN_S

    def _poll_device(self, handle: VoteQuorum, ring: NodelistChanged | None, registered: bool) -> bool:
        """Carry out the order for this ring. Return whether the device is registered."""
        order = self._order
        if order is None or order.nodes is None:
            if registered:
                with contextlib.suppress(NotExist):
                    handle.qdevice_unregister(ARBITER)
            return False
        if not registered:
            handle.qdevice_register(ARBITER)
        if ring is not None:
            handle.qdevice_poll(ARBITER, order.votes_for_ring([NodeId(node) for node in ring.nodes]), ring.ring)
            self._why = ""
        return True
