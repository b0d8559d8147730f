"""The README's pair with the shortest watchdog: the time of the proof, and resets of hosts that could have lived on."""

import time
from collections.abc import Callable, Iterator

from lab.rack.computer import RING
from lab.rack.rack import on_all
from lab.rack.recipe import Recipe

from bench import busy, storage
from bench.figures import Figure

WATCHDOG_MS = 5000
SETTINGS = f"fencing.isolation_watchdog_ms={WATCHDOG_MS} fencing.restart_ms=4000"
GOAL_S = 14
LOAD_S = 60
OUTAGE_S = 25
"""Longer than the lease, the watchdog's timeout, and the time until a boot shows on the console."""


def full_load(rack: Recipe) -> None:
    """Keep the processors of the hosts busy."""
    loops = f"for _ in $(seq {busy.LOOPS_PER_CORE}); do timeout {LOAD_S} sh -c '{busy.LOOP}' >/dev/null 2>&1 & done"
    on_all(rack.nodes, lambda node: node.sh(loops))
    time.sleep(LOAD_S)


def switch_outage(rack: Recipe) -> None:
    """Cut both hosts off. They forget their neighbours, as after a loss of the carrier, so writes wait for ARP."""
    for node in rack.nodes:
        node.cut(RING)
    on_all(rack.nodes, lambda node: node.sh(f"ip neighbour flush to {RING.prefix}.0/24"))
    time.sleep(OUTAGE_S)


def resets(rack: Recipe, event: Callable[[Recipe], None]) -> int:
    """Return how many resets the event causes, until the cluster is whole again."""
    rack.await_short_watchdogs()
    before = sum(node.boots() for node in rack.nodes)
    event(rack)
    rack.repair()
    return sum(node.boots() for node in rack.nodes) - before


def figures(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Count the resets in one period of load and in each outage of the switch. Then measure the failovers."""
    with Recipe() as rack:
        rack.found()
        progress(rack.nodes[0].sh(f"corolistener settings set {SETTINGS}"))
        rack.short_watchdog_ms = WATCHDOG_MS
        yield Figure(f"resets in {LOAD_S} s of full load", "times", (resets(rack, full_load),), most=0)
        counts = tuple(resets(rack, switch_outage) for _ in range(rounds))
        yield Figure("resets in an outage of the switch", "times", counts, most=0)
        taken = [storage.failover(rack, again=number < rounds) for number in range(1, rounds + 1)]
    yield Figure("new ring → proof", "s", tuple(each.proof - each.detection for each in taken))
    yield Figure("power loss → proof", "s", tuple(each.proof - each.lost for each in taken), median=GOAL_S)
