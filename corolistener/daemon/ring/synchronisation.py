"""Holds back this process's requests while corosync synchronises a new ring.

That takes milliseconds, or up to `sync_timeout` while corosync waits for a quorum device. Meanwhile corosync reads no request
from the connections that were open before, except those of votequorum. An unread request keeps its socket readable, so
corosync's loop never sleeps, at real-time priority 99. corosync 3.1.7 then takes a whole core, and can starve the device for
which it waits.

New connections are still answered. So each query of knet's links opens its own, and a fence does not wait. corosync announces a
ring only a few token rotations after the synchronisation has begun, and a request in that gap stays unread. So the count of the
votes, which runs after every ring, asks only votequorum.

No message is delivered meanwhile, so a node waits for the other Hellos a little longer after its own has arrived. A second full
`hello_ms` could outlast the lease, because a half bids for the disk's vote only in a view.
"""

import threading
from collections.abc import Callable
from functools import partial


class Synchronisation:
    """Tracks whether corosync synchronises a ring. A ring is given by its sequence number, which only grows.

    The event loop's thread makes this object and reports the rings. The reports come through several connections, so they may
    arrive in any order. That thread is never held back, because it must report the end.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._reporter = threading.get_ident()
        self._newest = self._finished = 0

    def on_ring_announced(self, ring: int) -> None:
        """Record that a service of corosync has announced this ring."""
        with self._changed:
            self._newest = max(self._newest, ring)

    def on_ring_synchronised(self, ring: int) -> None:
        """Record the quorum notification of this ring, which ends its synchronisation."""
        with self._changed:
            self._finished = max(self._finished, ring)
            self._changed.notify_all()

    def reset(self) -> None:
        """Release all waiting threads after the loss of corosync. The next corosync may begin with a lower ring."""
        with self._changed:
            self._newest = self._finished = 0
            self._changed.notify_all()

    def new_request_gate(self) -> Callable[[], None]:
        """Return a function for a connection that is opened now. It blocks while corosync would leave a request unread."""
        return partial(self._wait_while_synchronising, self._newest)

    def _wait_while_synchronising(self, opened_in: int) -> None:
        if threading.get_ident() != self._reporter:
            with self._changed:
                self._changed.wait_for(lambda: self._newest <= self._finished or self._newest == opened_in)
