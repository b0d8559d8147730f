"""Monitors corosync's links: between this node and its peers, and among the peers.

A connected link shows that a node is alive. The core needs this information while it waits for a lost node. The links among
the peers reveal partial connectivity: two nodes cannot reach each other, but both reach a third node. corosync cannot form a
stable ring in that case (core/membership/connectivity).
"""

import contextlib
import re
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future
from typing import TypeVar

from corolistener.core.protocol.events import Linked, LinksSurveyed, RingLinksChanged
from corolistener.corosync.cmap import Cmap, Map
from corolistener.corosync.errors import CsError, NotExist, TryAgain
from corolistener.effects.peer.pull import Answered
from corolistener.errors import EffectError
from corolistener.host.threads import ThreadLimit, run_in_thread, start_thread
from corolistener.host.ticks import When, sleep_until_tick
from corolistener.ids import NodeId

BUSY_S = 1.0
AGAIN_S = 0.01
"""BUSY_S: the total seconds for retrying a request while corosync is busy. AGAIN_S: the seconds between two attempts."""
LOOK_S = 1.0
FRESH_S = 0.5
STALE_S = 30.0
"""FRESH_S: the seconds that another node's request waits for corosync. STALE_S: the maximum age of the links sent instead."""
QUERIES_MOST = 4
"""How many threads of one kind of query may wait for a corosync that hangs."""
PREFIX = "stats.knet.node"
RING_ADDRESS = re.compile(r"(nodelist\.node\.\d+)\.ring(\d)_addr")

T = TypeVar("T")
Addresses = Mapping[tuple[NodeId, int], str]
"""The ring addresses by node and link number."""


def linked_nodes() -> tuple[NodeId, ...]:
    """Return the nodes to which knet has a connected link, sorted; () if corosync uses another transport.

    Raises EffectError if corosync does not report the link state. If corosync hangs, the call blocks without a timeout.
    """

    def read_connected_keys() -> list[str]:
        with Cmap(Map.STATS) as counters:
            return [key for key in counters.keys(PREFIX) if key.endswith(".connected") and _is_link_connected(counters, key)]

    return tuple(
        sorted(
            {NodeId(int(key.removeprefix(PREFIX).partition(".")[0])) for key in retry_while_corosync_busy(read_connected_keys)}
        )
    )


def retry_while_corosync_busy(ask: Callable[[], T]) -> T:
    """Return the result of a query about links, and repeat the query while corosync is busy. Raises EffectError."""
    until = time.monotonic() + BUSY_S
    while True:
        try:
            return ask()
        except TryAgain as error:
            if time.monotonic() >= until:
                raise EffectError("links", f"corosync does not say which links are connected: {error}") from None
            time.sleep(AGAIN_S)
        except CsError as error:
            raise EffectError("links", f"corosync does not say which links are connected: {error}") from None


def _is_link_connected(counters: Cmap, key: str) -> bool:
    try:
        return bool(counters.get(key))
    except NotExist:  # the node has just been removed
        return False


async def find_living_nodes(answers: Callable[[], Iterable[Answered]], threads: ThreadLimit) -> tuple[NodeId, ...]:
    """Return the nodes whose daemon answers now, or to which any of them or this node has a connected link, sorted.

    `answers` queries the other nodes, and blocks. `threads` bounds the queries of corosync.
    """
    found = {node for each in await run_in_thread(answers) for node in (each.node, *each.hears)}
    with contextlib.suppress(EffectError):  # corosync is down or forms a ring, and then the core refuses by itself
        found.update(await threads.run_in_thread(linked_nodes))
    return tuple(sorted(found))


class RecentLinks:
    """A callable that returns this node's links for the surveys of other nodes, even while corosync is busy. Thread-safe.

    A query that meets a new ring waits for its end, and corosync forms rings all the time if a link is missing. If this node
    then reported no links, or answered too late, the node that must leave the ring would conclude that the others need it.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._query: Future[tuple[NodeId, ...]] | None = None
        self._last: tuple[float, tuple[NodeId, ...]] = (0.0, ())

    def __call__(self) -> tuple[NodeId, ...]:
        """Return the links, or the last known ones if corosync takes longer than FRESH_S. Raises EffectError if it is down."""
        with self._lock:
            if self._query is None or self._query.done():
                self._query = start_thread(self._query_and_cache_links)
            query = self._query
        try:
            return query.result(FRESH_S)
        except TimeoutError:
            pass
        except EffectError as error:
            if not isinstance(error.__context__, TryAgain):
                raise
        at, links = self._last
        return links if time.monotonic() < at + STALE_S else ()

    def _query_and_cache_links(self) -> tuple[NodeId, ...]:
        links = linked_nodes()
        self._last = time.monotonic(), links
        return links


class Links:
    """Every LOOK_S seconds, polls the links to the nodes that the core is waiting for, and reports changes.

    - `awaited`: returns the nodes that the core is waiting for.
    - `observe`: is called with a `Linked` event after each change.
    """

    def __init__(self, awaited: Callable[[], Iterable[NodeId]], observe: Callable[[Linked], None]) -> None:
        self._awaited = awaited
        self._observe = observe
        self._told: tuple[NodeId, ...] = ()

    async def poll_forever(self, when: When) -> None:
        """Poll the links until cancelled. If the query to corosync fails, all nodes are treated as having no link."""
        while True:
            await when(lambda: self._told or self._awaited())
            await sleep_until_tick(LOOK_S)
            await self.poll_and_report()

    async def poll_and_report(self) -> None:
        """Poll the links to the nodes that the core is waiting for."""
        found: tuple[NodeId, ...] = ()
        if awaited := set(self._awaited()):
            with contextlib.suppress(EffectError):
                found = tuple(node for node in await run_in_thread(linked_nodes) if node in awaited)
        if found != self._told:
            self._told = found
            self._observe(Linked(found))


class Survey:
    """Polls the links between all nodes every LOOK_S seconds while the core needs this data, and reports changes.

    - `wanted`: returns True while the core needs the data.
    - `answers`: queries the other nodes for their links. The call blocks.
    - `observe`: is called with a `LinksSurveyed` event after each change.
    """

    def __init__(
        self,
        me: NodeId,
        wanted: Callable[[], bool],
        answers: Callable[[], Iterable[Answered]],
        observe: Callable[[LinksSurveyed], None],
    ) -> None:
        self._me = me
        self._wanted = wanted
        self._answers = answers
        self._observe = observe
        self._told: LinksSurveyed | None = None

    async def poll_forever(self, when: When) -> None:
        """Check the links periodically until cancelled."""
        while True:
            await sleep_until_tick(LOOK_S)
            if self._wanted():
                await self.poll_and_report()
            else:
                self._told = None
                await when(self._wanted)

    async def poll_and_report(self) -> None:
        """Poll the links once. If the local corosync is down, every node that answers counts as linked to this node."""
        links = {each.node: each.hears for each in await run_in_thread(self._answers)}
        try:
            links[self._me] = await run_in_thread(linked_nodes)
        except EffectError:
            links[self._me] = tuple(sorted(links))
        found = LinksSurveyed(tuple(sorted(links.items())))
        if found != self._told:
            self._told = found
            self._observe(found)


def read_ring_addresses() -> Addresses:
    """Return the ring addresses with which corosync runs. Raises CsError."""
    with Cmap() as keys:
        listed = dict(keys.iterate("nodelist.node."))
    found = filter(None, map(RING_ADDRESS.fullmatch, listed))
    return {(NodeId(int(listed.get(f"{key[1]}.nodeid", 0))), int(key[2])): str(listed[key[0]]) for key in found}


def find_degraded_links(addresses: Addresses, me: NodeId) -> RingLinksChanged:
    """Return the links that are down although another link to the same node is connected. Raises CsError."""
    with Cmap(Map.STATS) as counters:
        up = {
            key: _is_link_connected(counters, f"{PREFIX}{key[0]}.link{key[1]}.connected") for key in addresses if key[0] != me
        }
    working = {node: addresses[node, link] for node, link in sorted(up, reverse=True) if up[node, link]}
    down = tuple(sorted(key for key in up if not up[key] and key[0] in working))
    return RingLinksChanged(down, tuple((node, working[node]) for node in sorted({node for node, _ in down})))


class RingLinks:
    """Polls the ring links every LOOK_S seconds if the nodes have several, and reports the links that are down.

    `version` returns a value that changes whenever corosync may have another nodelist.
    """

    def __init__(self, me: NodeId, version: Callable[[], object], observe: Callable[[RingLinksChanged], None]) -> None:
        self._me = me
        self._version = version
        self._observe = observe
        self._addresses: Addresses = {}
        self._read: tuple[object, float] = (None, 0.0)

    async def poll_forever(self, when: When) -> None:
        """Poll until cancelled. A change must be seen twice, because the links of a node never come or go all at once."""
        told = before = RingLinksChanged()
        while True:
            await sleep_until_tick(LOOK_S)
            with contextlib.suppress(CsError):  # corosync is down or busy
                found = await self._poll_degraded_links()
                if found == before != told:
                    self._observe(told := found)
                before = found
                if told == found and not self._has_several_links():
                    await when(self._are_addresses_stale)

    def _has_several_links(self) -> bool:
        return len({link for _, link in self._addresses}) > 1

    def _are_addresses_stale(self) -> bool:
        return self._version() != self._read[0] or time.monotonic() >= self._read[1] + STALE_S

    async def _poll_degraded_links(self) -> RingLinksChanged:
        if self._are_addresses_stale():
            version = self._version()
            now = time.monotonic()
            self._addresses = await run_in_thread(read_ring_addresses)
            self._read = (version, now)
        if not self._has_several_links():
            return RingLinksChanged()
        return await run_in_thread(lambda: find_degraded_links(self._addresses, self._me))
