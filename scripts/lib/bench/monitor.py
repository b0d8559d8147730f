"""Measures `corolistener web` with 64 nodes and 3,000 VMs.

The simulator forms the cluster. Then its time stands still, and one node's core gets a filled ledger and the members' reports
about it. That core answers through the daemon's control server.
As a program, this file is the open pages: `monitor.py ADDRESS SECONDS`.
"""

import asyncio
import gc
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from lab.page import Browser
from lab.waiting import wait_for
from searches.large import many
from unit.monitor.served import Recorded, Site, site

from bench import swarm
from bench.figures import Figure
from corolistener.core.model.reports import Report, VmState
from corolistener.core.model.rows import Rows
from corolistener.host import realtime
from corolistener.sim.world.options import STORAGE

NODES, VMS, PAGES = 64, 3000, 20
VM = "vm?name=customer-000007.example.org"
PATHS = ("", "", "", "vms", "vms?name=12", "node?id=7", VM, "plan?lose=3&lose=4", "incidents", "events")
TICK_S, CHANGE_S = 0.002, 10.0
SIZE = f"{NODES} nodes, {VMS} VMs"
NOTE = (
    "Web page: the core of one simulated node, with a filled ledger, answers through the daemon's control server, without"
    f" corosync. The loop delay is the lateness of a timer that is due every {TICK_S * 1000:g} ms. The baseline has no web"
    " process. Open pages are HTTP clients that fetch a page every second, as the page's script does. First paint:"
    f" Chromium's first-contentful-paint, with an empty cache. While VMs change, one does so every {CHANGE_S:g} s."
)
PAINT = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime"


def filled(root: Path) -> Recorded:
    """Return a large cluster. Its store has the incident of a small one, because recording 64 nodes would take long."""
    cluster = Recorded(root, "nodes 3", "vms boots=never agents", "boot", "settle", "vm create v1 v2 v3 on n1", "settle")
    cluster.chronicled.play("kill n1", "advance 30s")
    swarm.collect_garbage_less_often()
    cluster.teller.world = swarm.booted(NODES)
    state = cluster.node.core.state
    drawn = many(VMS, sorted(state.group.peers))
    rows = tuple(replace(each, vm=replace(each.vm, storages=frozenset({STORAGE}))) for each in drawn)
    state.replica.ledger.apply_rows(Rows(placed=rows))
    for node, peer in state.group.peers.items():
        running = tuple(Report(each.vm, VmState.RUNNING, each.generation) for each in rows if each.node == node)
        state.group.peers[node] = replace(peer, inventory=replace(peer.inventory, instances=running))
    gc.collect()
    gc.freeze()  # the daemon does not have the other nodes on its heap
    return cluster


def change(cluster: Recorded) -> None:
    """Give the next VM more memory, in the ledger and in its node's report."""
    state = cluster.node.core.state
    replica = state.replica
    row = list(replica.ledger.placements.values())[replica.version.index % VMS]
    vm, peer = replace(row.vm, memory_kib=row.vm.memory_kib + 1024), state.group.peers[row.node]
    replica.ledger.apply_rows(Rows(placed=(replace(row, vm=vm),)))
    replica.version = replace(replica.version, index=replica.version.index + 1)
    reports = tuple(replace(each, vm=vm) if each.vm.name == vm.name else each for each in peer.inventory.instances)
    state.group.record_inventory(row.node, replace(peer.inventory, instances=reports))


def delay_ms(cluster: Recorded, seconds: float, changes: bool = False) -> float:
    """Return the 99th percentile of the loop's delay. With `changes`, a VM changes every CHANGE_S."""

    async def ticks() -> list[float]:
        # As the daemon's loop does. Otherwise the delay is the wait for a processor beside the web process.
        realtime.raise_thread_priority()
        late, began = [], time.monotonic()
        for tick in range(int(seconds / TICK_S)):
            due = began + tick * TICK_S  # on a fixed grid, so a long stall counts for every tick that it covers
            if due > time.monotonic():
                await asyncio.sleep(due - time.monotonic())
            late.append((time.monotonic() - due) * 1000)
            if changes and tick % int(CHANGE_S / TICK_S) == 0:
                change(cluster)
        return late

    return statistics.quantiles(asyncio.run_coroutine_threadsafe(ticks(), cluster.loop).result(), n=100)[98]


def fetch_ms(address: str) -> float:
    """Return the time to fetch an address."""
    began = time.perf_counter()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(address, timeout=60) as answer:
        answer.read()
    return (time.perf_counter() - began) * 1000


@contextmanager
def open_pages(web: Site, seconds: float) -> Iterator[None]:
    """Keep PAGES pages open, in another process."""
    with subprocess.Popen([sys.executable, "-m", "bench.monitor", web.address, str(seconds + 5)]) as pages:
        time.sleep(5)
        yield
    assert pages.returncode == 0, "a page could not be fetched"


def paints(web: Site, rounds: int) -> Iterator[float]:
    """Yield the times until the overview is painted."""
    with Browser() as browser:
        browser.call("Network.enable")
        browser.call("Network.setCacheDisabled", cacheDisabled=True)
        for _ in range(rounds):
            browser.open(web.address)
            yield wait_for(lambda: browser.value(PAINT), "the page is painted")
            browser.shows(f"{VMS} of {VMS}")


def figures(rounds: int, seconds: float, progress: Callable[[str], None]) -> list[Figure]:
    """Return the figures. Each period lasts `seconds`: one alone, one with open pages, and `rounds` with changes."""
    with tempfile.TemporaryDirectory() as directory:
        progress(f"a ledger with {SIZE}")
        cluster = filled(Path(directory))
        with cluster.daemon():
            progress("the daemon alone, then with open pages")
            alone = delay_ms(cluster, seconds)
            with site(cluster.root) as web:
                web.shows("/", f"{VMS} of {VMS}", "all VMs would fit", "then on")
                with open_pages(web, (1 + rounds) * seconds):
                    calm = delay_ms(cluster, seconds)
                    busy = tuple(max(0.0, delay_ms(cluster, seconds, changes=True) - alone) for _ in range(rounds))
                    scrapes = tuple(fetch_ms(f"{web.address}metrics") for _ in range(rounds))
                painted = tuple(paints(web, rounds))
                peak = int(Path(f"/proc/{web.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
    added = "added loop delay at the 99th percentile"
    return [
        Figure(f"web page, {SIZE}: first paint", "ms", painted, most=1000, note=NOTE),
        Figure(f"metrics, {SIZE}: one scrape", "ms", scrapes, most=300),
        Figure("no web process: loop delay at the 99th percentile", "ms", (alone,)),
        Figure(f"{PAGES} open pages: {added}", "ms", (max(0.0, calm - alone),), most=1),
        Figure(f"{PAGES} open pages while VMs change: {added}", "ms", busy, note=NOTE),
        Figure(f"web process, {SIZE}: peak resident memory", "MB", (peak,), most=80),
    ]


def _page(number: int) -> None:
    end = time.monotonic() + float(sys.argv[2])
    time.sleep(number / PAGES)
    while time.monotonic() < end:
        fetch_ms(sys.argv[1] + PATHS[number % len(PATHS)])
        time.sleep(1)


if __name__ == "__main__":
    with ThreadPoolExecutor(PAGES) as pool:
        list(pool.map(_page, range(PAGES)))
