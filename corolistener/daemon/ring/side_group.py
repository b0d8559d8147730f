"""A CPG group for rare messages that the core does not depend on. It has its own connection to corosync."""

import asyncio
import contextlib
from collections.abc import Callable

from corolistener.corosync import cpg
from corolistener.corosync.errors import CsError
from corolistener.daemon.ring.sender import Sender
from corolistener.host.threads import run_in_thread, start_thread

AGAIN_S = 1.0
REST_S = 0.02
"""The pause before events are read, so that a takeover goes first."""


class SideGroup:
    """The membership in the group `name`. `heard` gets each event. A lost connection is a change to an empty group."""

    def __init__(self, name: str, heard: Callable[[cpg.Value], None]) -> None:
        self._name = name
        self._heard = heard
        self._sender: Sender | None = None

    def send(self, data: bytes) -> None:
        """Send a message to all members. Never blocks. Without a connection, or with a full queue, the message is lost."""
        if self._sender is not None:
            self._sender.try_enqueue(data)

    async def run(self) -> None:
        """Stay in the group until cancelled."""
        while True:
            with contextlib.suppress(CsError):  # daemon/ring/membership logs the loss of corosync
                await self._serve_until_lost(await run_in_thread(lambda: connect_and_join(self._name)))
            await asyncio.sleep(AGAIN_S)

    async def _serve_until_lost(self, handle: cpg.Cpg) -> None:
        loop = asyncio.get_running_loop()
        descriptor = handle.fileno()
        sender = self._sender = Sender(handle.mcast, lambda error: None)
        sender.start()
        try:
            while sender.is_alive():
                readable = asyncio.Event()
                loop.add_reader(descriptor, readable.set)
                await readable.wait()
                loop.remove_reader(descriptor)
                await asyncio.sleep(REST_S)
                for value in handle.dispatch():
                    self._heard(value)
        finally:
            loop.remove_reader(descriptor)
            self._sender = None
            self._heard(cpg.GroupChanged(self._name, (), (), ()))
            start_thread(lambda: _stop_sender_and_close(sender, handle))


def connect_and_join(name: str) -> cpg.Cpg:
    """Connect to corosync, join the CPG group, and return the handle. Blocks. Raises CsError."""
    handle = cpg.Cpg()
    try:
        handle.join(name)
    except CsError:
        handle.close()
        raise
    return handle


def _stop_sender_and_close(sender: Sender, handle: cpg.Cpg) -> None:
    sender.stop()
    handle.close()
