"""The README's pair with each profile of `init --timers`: harm in outages and under load, and the time of the proof.

Harm is a reset of a host, or a boot of the guest. The hosts' processors are busy during each outage of the switch.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from lab.rack.computer import RING
from lab.rack.nfs_story import Before, cut_all
from lab.rack.rack import on_all
from lab.rack.recipe import Recipe

from bench import busy, storage
from bench.figures import Figure
from corolistener.core.model.config import Timing

OUTAGE_S = 25
"""Longer than the lease, the watchdog's timeout, and the time until a boot shows on the console."""


class Profiled(Recipe):
    """`init` gets the option `--timers`."""

    def __init__(self, profile: str, package: Path) -> None:
        super().__init__(package)
        self.profile = profile

    def command(self, beginning: str) -> str:
        return super().command(beginning).replace("corolistener init", f"corolistener init --timers {self.profile}")


def start_load(rack: Recipe, seconds: float) -> None:
    loops = f"for _ in $(seq {busy.LOOPS_PER_CORE}); do timeout {seconds} sh -c '{busy.LOOP}' >/dev/null 2>&1 & done"
    on_all(rack.nodes, lambda node: node.sh(loops))


def full_load(rack: Recipe, seconds: float) -> None:
    start_load(rack, seconds)
    time.sleep(seconds)


def switch_outage(rack: Recipe) -> None:
    """Cut both hosts off. They forget their neighbours, as after a loss of the carrier, so writes wait for ARP."""
    start_load(rack, OUTAGE_S)
    cut_all(rack)
    on_all(rack.nodes, lambda node: node.sh(f"ip neighbour flush to {RING.prefix}.0/24"))
    time.sleep(OUTAGE_S)


def nas_outage(rack: Recipe) -> None:
    rack.storage.leave()
    time.sleep(OUTAGE_S)
    rack.storage.come_back()


def play(rack: Recipe, event: Callable[[Recipe], None]) -> Before:
    """Play an event on a whole cluster, and repair the rack."""
    rack.await_short_watchdogs()
    before = Before(rack)
    event(rack)
    rack.repair()
    return before


def harm(before: Before) -> int:
    return len(before.reset()) + before.new_starts()


def reserve_s(rack: Recipe, before: Before) -> float:
    """Return how long before its reset the VM's host was isolated, at least. Its last feed may precede the lease's end."""
    if before.reset():
        return 0
    taken_s = storage.logged(before.holder, "isolated", before.at) - storage.logged(before.holder, "lease-ended", before.at)
    return (rack.short_watchdog_ms - Timing().heartbeat_ms) / 1000 - taken_s


def figures(profile: str, rounds: int, load_s: float, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Play one period of load, and each outage and a power loss `rounds` times."""
    with storage.with_package(partial(Profiled, profile)) as rack:
        rack.found()
        loaded = play(rack, lambda rack: full_load(rack, load_s))
        yield Figure(f"harm in {load_s:g} s of full load", "times", (harm(loaded),), most=0)
        switch, nas, reserves = [], [], []
        for number in range(1, rounds + 1):
            before = play(rack, switch_outage)
            switch.append(harm(before))
            reserves.append(reserve_s(rack, before))
            nas.append(harm(play(rack, nas_outage)))
            progress(f"{profile} {number}/{rounds}: harm {switch[-1]} and {nas[-1]}, reserve {reserves[-1]:.1f} s")
        yield Figure("harm in an outage of the switch", "times", tuple(switch), most=0)
        yield Figure("isolated → the watchdog's timeout", "s", tuple(reserves))
        yield Figure("harm in an outage of the NAS", "times", tuple(nas), most=0)
        taken = [storage.failover(rack, again=number < rounds) for number in range(1, rounds + 1)]
    yield Figure("power loss → proof", "s", tuple(each.proof - each.lost for each in taken))
