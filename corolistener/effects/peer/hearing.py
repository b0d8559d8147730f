"""Tells whether a node is still heard on its links, to check a fence agent.

An agent with a wrong plug reports success too. knet gives a link up only after `knet_ping_timeout`, and up to ten times later
in a link's first 10 s. So it is enough that no packet has arrived on any link during a whole ping interval, in which this node
has pinged. A quicker probe would take a congested link for a dead one.
"""

import math
import time
from functools import partial
from typing import NamedTuple

from corolistener.coroconf.facts import LINKS
from corolistener.corosync.cmap import Cmap, Map
from corolistener.corosync.errors import NotExist
from corolistener.effects.peer.links import PREFIX, QUERIES_MOST, retry_while_corosync_busy
from corolistener.host.threads import ThreadLimit
from corolistener.ids import NodeId

TICK_MS = 200
"""knet looks this often whether a ping is due."""
LATE_MS = 20


class Traffic(NamedTuple):
    """knet's counters, summed over the links to one node. They were read between the times `since` and `until`.

    Within `period_s`, each side pings on every link.
    """

    connected: bool
    received: int
    pings: int
    period_s: float
    since: float
    until: float


def read_traffic_counters(node: NodeId) -> Traffic:
    """Read the counters. Without knet, no link is connected. Blocks. Raises CsError."""
    since = time.monotonic()
    connected = False
    received = 0
    pings = 0
    interval_ms = 0
    with Cmap(Map.STATS) as counters, Cmap() as settings:
        for link in range(LINKS):
            key = f"{PREFIX}{node}.link{link}"
            try:
                up = bool(counters.get(f"{key}.connected"))
            except NotExist:
                continue
            connected = connected or up
            received += int(counters.get(f"{key}.rx_total_packets"))
            pings += int(counters.get(f"{key}.tx_ping_packets"))
            interval_ms = max(interval_ms, int(settings.get(f"runtime.config.totem.interface.{link}.knet_ping_interval")))
    period_ms = max(1, math.ceil(interval_ms / TICK_MS)) * TICK_MS + LATE_MS
    return Traffic(connected, received, pings, period_ms / 1000, since, time.monotonic())


def was_silent_between(first: Traffic, last: Traffic) -> bool:
    """Return whether nothing has arrived between two readings, although this node has pinged and the other had to."""
    return first.received == last.received and first.pings < last.pings and last.since - first.until >= last.period_s


class Hearing:
    """Compares each reading of a node's links with the first one since its last packet."""

    def __init__(self) -> None:
        self._first: dict[NodeId, Traffic] = {}
        self._threads = ThreadLimit(QUERIES_MOST)

    async def is_node_heard(self, node: NodeId) -> bool:
        """Return False if the node's links are down or silent. Raises EffectError if corosync does not report their state."""
        last = await self._threads.run_in_thread(partial(retry_while_corosync_busy, partial(read_traffic_counters, node)))
        if node not in self._first or self._first[node].received != last.received:
            self._first[node] = last
        return last.connected and not was_silent_between(self._first[node], last)
