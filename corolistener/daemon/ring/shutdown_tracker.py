"""Registers the daemon as a shutdown tracker: a client that corosync asks for consent before shutting down.

Calls to corosync run in a thread, because they may block.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial

from corolistener.corosync import cfg, cmap
from corolistener.corosync.errors import CsError, LibraryUnavailable, TryAgain
from corolistener.host.threads import run_in_thread

AGAIN_S = 0.5
TIMEOUT_MS = 5000
"""corosync's default for cfg.shutdown_timeout."""


class Tracker:
    """Receives corosync's shutdown requests, and calls `asked(forced)` for each. `gone` is set while corosync is
    unreachable."""

    def __init__(self, asked: Callable[[bool], None]) -> None:
        self._asked = asked
        self._handle: cfg.Cfg | None = None
        self.gone = asyncio.Event()
        self.gone.set()

    async def run(self) -> None:
        """Listen for corosync's shutdown requests, and reconnect whenever corosync restarts. Runs until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            with contextlib.suppress(CsError):
                handle = self._handle = await run_in_thread(_open_tracking_handle)
                self.gone.clear()
                loop.add_reader(handle.fileno(), self._on_readable, handle)
                try:
                    await self.gone.wait()
                finally:
                    loop.remove_reader(handle.fileno())
                    self._handle = None
                await run_in_thread(handle.close)
            await asyncio.sleep(AGAIN_S)

    def _on_readable(self, handle: cfg.Cfg) -> None:
        try:
            for request in handle.dispatch():
                self._asked(request.flags is not cfg.Shutdown.REQUEST)
        except CsError:
            self.gone.set()

    async def send_vote(self, yes: bool) -> None:
        """Send the daemon's vote on the shutdown. Does nothing if corosync has exited."""
        if (handle := self._handle) is not None:
            with contextlib.suppress(CsError):
                await run_in_thread(lambda: handle.reply_to_shutdown(yes))

    async def stop_corosync(self, forced: bool) -> None:
        """Ask corosync to shut down. corosync first asks all other shutdown trackers for consent.

        Raises Busy if a tracker objects, and another CsError for other failures.
        """
        flags = cfg.Shutdown.REGARDLESS if forced else cfg.Shutdown.REQUEST
        if self._handle is None:
            await asyncio.sleep(2 * AGAIN_S)  # corosync may have just started, so give run() time to connect
        while (handle := self._handle) is not None:
            try:
                with contextlib.suppress(LibraryUnavailable):  # corosync may exit before it answers
                    await run_in_thread(partial(handle.try_shutdown, flags))
            except TryAgain:  # the ring is changing
                await asyncio.sleep(AGAIN_S)
            else:
                return


def _open_tracking_handle() -> cfg.Cfg:
    with contextlib.ExitStack() as stack:
        handle = stack.enter_context(cfg.Cfg())
        handle.trackstart()
        stack.pop_all()
    return handle


def is_vote_open() -> bool:
    """Return whether corosync is waiting for votes on a shutdown. Blocks.

    corosync does not announce that a vote was cancelled. So this function registers a temporary tracker, which immediately gets
    a shutdown request if a vote is open. corosync counts a closed tracker as a vote for the shutdown, so the probe does not
    affect the vote.
    """
    try:
        with _open_tracking_handle() as probe:
            return bool(probe.dispatch())
    except CsError:
        return False


def read_vote_timeout_ms() -> int:
    """Return how long corosync waits for the replies of its shutdown trackers, in ms. Blocks."""
    try:
        with cmap.Cmap() as values:
            value = values.get("cfg.shutdown_timeout")
    except CsError:
        return TIMEOUT_MS
    return value if isinstance(value, int) else TIMEOUT_MS  # corosync ignores the configured timeout if its type is wrong
