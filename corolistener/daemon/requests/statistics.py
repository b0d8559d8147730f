"""Handles the verb `statistics`: measurements for `top`, progress bars and metrics. No decision depends on them."""

from collections.abc import Callable, Mapping
from itertools import islice

from corolistener.answers.statistics import Statistics
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.wire.control.frames import CLIENT

WAITING_MOST = 1000
"""The size of a frame is limited."""


class Measurements:
    """`waiting`: since when each VM has waited, oldest first (history/chronicle). `now`: the clock of these times."""

    def __init__(self, node: Node, waiting: Mapping[str, int], now: Callable[[], int]) -> None:
        self._node = node
        self._waiting = waiting
        self._now = now

    @verb("statistics", CLIENT, cached=True)
    async def _handle_statistics(self, request: Request) -> Statistics:
        """Report the delay of the event loop, for how long VMs have waited, and the progress of this node's migrations."""
        hypervisor = self._node.vms.hypervisor
        now = self._now()
        moving = hypervisor.migration_progress() if hypervisor is not None else {}
        return {
            "loop_delay": self._node.alarm.delay_histogram(),
            "waiting_ms": {name: now - since for name, since in islice(self._waiting.items(), WAITING_MOST)},
            "migrations": [{"vm": name, "sent_bytes": sent, "left_bytes": left} for name, (sent, left) in moving.items()],
        }
