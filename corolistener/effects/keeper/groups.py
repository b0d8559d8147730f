"""The CPG groups of keepers and daemons, and a keeper's connection to corosync."""

import contextlib
import os

from corolistener.corosync import cpg
from corolistener.corosync.errors import CsError, TryAgain
from corolistener.ids import NodeId

KEEPERS = "corolistener-keepers"
DAEMONS = "corolistener"
MARKER = "corolistener-holds"
"""A process joins this group before it joins DAEMONS, or a keeper of 0.8.0 would stop holding. Nothing is sent in it."""


class Connection:
    """The keeper's membership in KEEPERS. All methods raise CsError. The constructor and `close` wait for corosync."""

    def __init__(self) -> None:
        self._handle = cpg.Cpg()
        self._joined = False
        self._early_ring: list[cpg.Value] = []
        try:
            self.me = NodeId(self._handle.local_nodeid())
            self._handle.join(KEEPERS)
        except CsError:
            self.close()
            raise

    def fileno(self) -> int:
        return self._handle.fileno()

    def close(self) -> None:
        self._handle.close()

    def receive_events(self) -> list[cpg.Value]:
        """Return the new events. A ring that corosync reports before the join is held back, because no beat is heard yet."""
        found: list[cpg.Value] = []
        for value in self._handle.dispatch():
            if self._joined:
                found.append(value)
            elif isinstance(value, cpg.RingChanged):
                self._early_ring = [value]
            elif isinstance(value, cpg.GroupChanged) and any(map(self.is_own_process, value.members)):
                self._joined = True
                found += self._early_ring
        return found

    def is_own_process(self, sender: cpg.Process | cpg.Delivered) -> bool:
        return sender.node == self.me and sender.pid == os.getpid()

    def try_send(self, message: bytes) -> bool:
        """Multicast a message to the keepers. Return False if corosync takes no message now."""
        with contextlib.suppress(TryAgain):
            self._handle.mcast(message)
            return True
        return False
