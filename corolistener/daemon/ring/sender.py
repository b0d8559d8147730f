"""Sends to a CPG group from a thread, because a call to corosync may block."""

import contextlib
import queue
import threading
import time
from collections.abc import Callable

from corolistener.corosync.errors import Interrupt, TryAgain
from corolistener.host import realtime

AGAIN_S = 0.01
MOST_UNSENT = 256


class Sender(threading.Thread):
    """A thread that multicasts messages in order, and retries while corosync is busy.

    On any other error, the thread calls `failed` once and exits; queued messages are then never sent. If `urgent` is True, the
    thread runs at real-time priority.
    """

    def __init__(self, mcast: Callable[[bytes], None], failed: Callable[[Exception], None], urgent: bool = False) -> None:
        super().__init__(name="corosync-sender", daemon=True)
        self._mcast = mcast
        self._failed = failed
        self._urgent = urgent
        self._unsent: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._over = threading.Event()

    def try_enqueue(self, data: bytes) -> bool:
        if self._unsent.qsize() >= MOST_UNSENT:
            return False
        self._unsent.put(data)
        return True

    def run(self) -> None:
        if self._urgent:
            with contextlib.suppress(OSError):  # the main thread already logs a failure to get real-time priority
                realtime.raise_thread_priority()
        try:
            while (data := self._unsent.get()) is not None and self._send_with_retry(data):
                pass
        except Exception as error:  # noqa: BLE001 - every error that stops the sender thread must be reported
            self._failed(error)

    def _send_with_retry(self, data: bytes) -> bool:
        """Multicast `data`, and retry while corosync is busy. Return False if the thread was stopped first."""
        while not self._over.is_set():
            try:
                self._mcast(data)
            except (TryAgain, Interrupt):
                time.sleep(AGAIN_S)
            else:
                return True
        return False

    def stop(self) -> None:
        """Stop the thread. Returns when no call to corosync is in flight."""
        self._over.set()
        self._unsent.put(None)
        self.join()
