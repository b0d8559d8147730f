"""Feeds the watchdog for the keeper, in a thread of its own, because a BMC may hang.

The keeper borrows the descriptor from the holder for one write. So it has no copy when it exits, and gets none after a disarm.
"""

import _thread
import fcntl
import os
from collections.abc import Callable

from corolistener.effects.fencing import watchdog_ioctls, watchdog_loan
from corolistener.effects.keeper import files, hold_files
from corolistener.effects.keeper.output import Changes

FOOD = b"\0"
TOO_LATE = "a feed came too late and was dropped, because this host is overloaded or has stalled"


class Feeder:
    """Makes one feed for each request. A request replaces an earlier one that still waits."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._allowed: Callable[[], bool] = lambda: False
        self._idle = _thread.allocate_lock()
        self._idle.acquire()
        self._problem = Changes()
        self._feeds = 0

    def request_feed(self, allowed: Callable[[], bool]) -> None:
        """Ask for a feed. Never blocks. `allowed` is called immediately before the write."""
        self._allowed = allowed
        if self._idle.locked():
            self._idle.release()

    def serve_forever(self) -> None:
        """Serve the requests for ever."""
        while self._idle.acquire():
            self.serve_last_request()

    def serve_last_request(self) -> None:
        """Make the last requested feed. Of equal failures in a row, only the first is logged."""
        try:
            if feed_watchdog(self._run, self._allowed, rearms=self._feeds % watchdog_ioctls.BMC_FEEDS == 0):
                self._feeds += 1
                self._problem.clear()
        except OSError as error:
            self._problem.log_if_new(f"cannot feed the watchdog: {error.strerror or error}")


def require_before_deadline(deadline: int) -> bool:
    """For `allowed`: return True before the deadline. Raises TimeoutError after it, so that the dropped feed is logged."""
    if files.now_ms() >= deadline:
        raise TimeoutError(TOO_LATE)
    return True


def feed_watchdog(run: str, allowed: Callable[[], bool], rearms: bool = False) -> bool:
    """Feed the watchdog if it is armed and `allowed` returns True. Return whether it was fed. Raises OSError.

    With `rearms`, the feed also restores the timer of a BMC. The BMC is not asked first: its answer could outlast the loan.
    """
    lock = watchdog_loan.open_lock(run)
    try:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        descriptor = watchdog_loan.borrow_descriptor(run)
        if descriptor is None:
            return False
        try:
            rearms = rearms and watchdog_ioctls.can_rearm_bmc(descriptor)
            if not allowed():
                return False
            if rearms:
                watchdog_ioctls.rearm_bmc(descriptor)
            else:
                os.write(descriptor, FOOD)
        finally:
            os.close(descriptor)
    finally:
        os.close(lock)
    files.write_number(run, hold_files.FED, files.now_ms())
    return True
