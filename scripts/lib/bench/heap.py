"""Python's heap in a daemon at rest, over hours."""

import json
import os
import time
from collections.abc import Iterator

from lab import heap
from lab.node import Node

from bench import cost, defaults
from bench.figures import Figure
from bench.peers import Progress

ROUNDS = 24
EVERY_S, QUICK_EVERY_S = 300, 3
NAMED = 5
NOTE = (
    "Heap: what tracemalloc counts after a garbage collection, sampled every {every_s} s. n1 is the master, and n3 has"
    " {vms} VMs. n2 has one VM and is not traced, because the tracing itself takes memory."
)


def figures(rounds: int, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Measure the growth of the heap in the first and in the second half of the time, and name the lines that caused it."""
    every_s = QUICK_EVERY_S if quick else EVERY_S
    rounds = max(rounds, 4)

    def order(cluster):
        defaults.listen(cluster)
        for node in (cluster.node(1), cluster.node(3)):
            node.path(heap.ORDER).write_text(str(every_s))

    with defaults.ours(before=order, token=3000) as world:
        nodes = [world.node(1), world.node(3)]
        world.populate(world.node(3), defaults.MANY)
        world.populate(world.node(2), 1)
        untraced = []
        first = len(samples(nodes[0]))
        for number in range(rounds + 1):
            time.sleep(every_s)
            untraced.append(cost.rollup(world.node(2).pid("daemon"))["Pss_Anon"])
            progress(f"heap {number}/{rounds}: " + "; ".join(map(state, world.cluster.nodes)))
        found = {node.name: samples(node)[first:] for node in nodes}
    note = NOTE.format(every_s=every_s, vms=defaults.MANY)
    yield Figure("anonymous memory of n2's daemon", "MB", tuple(untraced), note=note)
    for name, all_samples in found.items():
        assert len({each["pid"] for each in all_samples}) == 1, f"the daemon of {name} has restarted"
        middle = len(all_samples) // 2
        for half, some in (("first", all_samples[: middle + 1]), ("second", all_samples[middle:])):
            minutes = (len(some) - 1) * every_s / 60
            growth = (some[-1]["bytes"] - some[0]["bytes"]) / 1024 / minutes
            yield Figure(f"growth of {name}'s heap in the {half} {minutes:.0f} minutes", "KB/min", (growth,), note=note)
            progress(f"{name}, {half} half: {grown(some[0], some[-1])}")


def samples(node: Node) -> list[dict]:
    """Return what the daemon has written so far."""
    path = node.path(heap.SAMPLES)
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


def state(node: Node) -> str:
    """Return the daemon's heap, and what else could leak."""
    pid = node.pid("daemon")
    traced = samples(node)[-1]["bytes"] if samples(node) else 0
    threads = len(os.listdir(f"/proc/{pid}/task"))
    descriptors = len(os.listdir(f"/proc/{pid}/fd"))
    anonymous = cost.rollup(pid)["Pss_Anon"]
    return f"{node.name} {traced // 1024} KB, {anonymous:.1f} MB anonymous, {threads} threads, {descriptors} descriptors"


def grown(first: dict, last: dict) -> str:
    """Return the lines of code whose allocations have grown most."""
    growth = {place: size - first["places"].get(place, 0) for place, size in last["places"].items()}
    largest = sorted(growth, key=growth.__getitem__, reverse=True)[:NAMED]
    return ", ".join(f"{place.rpartition('corolistener/')[2]} {growth[place] // 1024:+} KB" for place in largest)
