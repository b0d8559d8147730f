"""Measures cost against size: a simulated cluster adopts VMs that its users start within one second.

It works as in every run: real cores, encoded messages, and the checkers. Each size runs in a new process, for its peak memory.
"""

import multiprocessing
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.figures import Figure
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId, VmName
from corolistener.sim.heap import collect_garbage_less_often
from corolistener.sim.runs import cluster
from corolistener.sim.world.options import GIB, STORAGE, Options, VmOptions
from corolistener.sim.world.world import World

NODES, VMS = (8, 64), (300, 3000)
QUICK_NODES, QUICK_VMS = (3,), (6, 60)
BOOT_MS, STARTS_MS, LIMIT_MS, LOOK_MS = 4000, 1000, 30_000, 100
VM_KIB = 2 * GIB
ROOMY = VmOptions(boots_after_ms=None, memory_kib=1024 * GIB, cpus=128)
MOST_S, GROWTH_MOST = 60.0, 12.0
NOTE = (
    "Adoption: from the first start until every VM has its label, and every node has stored the committed rows and the"
    " definitions. Time and memory are those of one process with all daemons, the virtual corosync and the checkers. Its peak"
    " memory includes the boot, and every message and step of the run. Ring traffic is the payload of all multicasts."
)


class Cost(NamedTuple):
    processor_s: float
    virtual_s: float
    ring_kb: float
    memory_mb: float


COSTS = (("processor time", "s"), ("virtual time", "s"), ("ring traffic", "kB"), ("peak memory", "MB"))


def booted(nodes: int, vms: VmOptions = ROOMY) -> World:
    """Return a running cluster without VMs."""
    made = cluster.build_world([None] * nodes, Options(vms=vms), seed=1)
    for node in made.machines:
        made.power_on(node)
    made.pass_time(BOOT_MS)
    return made


def adopt(made: World, vms: int) -> None:
    """Start more VMs, on all nodes in turn, and run until they are adopted. Raises checkers.Violated."""
    assert made.vm_world is not None
    first, limit = len(made.vm_world.users.vms), made.heap.now + LIMIT_MS
    for number in range(first, first + vms):
        vm, at = Vm(VmName(f"v{number}"), VM_KIB, 1, storages=frozenset({STORAGE})), NodeId(1 + number % len(made.machines))
        made.heap.after((number - first) * STARTS_MS // vms, partial(made.vm_world.create_vm_by_hand, vm, at))
    while not _adopted(made, first + vms):
        assert made.heap.now < limit, f"{vms} VMs are not adopted within {LIMIT_MS} ms"
        made.pass_time(LOOK_MS)


def _adopted(made: World, vms: int) -> bool:
    replicas = [daemon.pump.core.state.replica for daemon in made.daemons.values()]
    version, rows = replicas[0].version, replicas[0].ledger.placements.values()
    if len(rows) < vms or any(row.later.adopted or not row.vm.definition for row in rows):  # marked until the VM has its label
        return False
    stored = all(len(machine.memory.definitions) >= vms for machine in made.machines.values())
    return stored and all(each.stored == version and each.committed == version.index for each in replicas)


def sent(made: World) -> int:
    """Return the bytes that the current ring has carried."""
    return sum(len(item.data or b"") for item in made.totem.nodes[NodeId(1)].ring.log)


def cost(nodes: int, vms: int) -> Cost:
    collect_garbage_less_often()
    made = booted(nodes)
    began, before = time.process_time(), sent(made)
    adopt(made, vms)
    took = time.process_time() - began
    peak_kb = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
    return Cost(took, (made.heap.now - BOOT_MS) / 1000, (sent(made) - before) / 1000, peak_kb / 1024)


def figures(rounds: int, quick: bool = False) -> Iterator[Figure]:
    """Yield the costs of each size, and their growth for ten times the VMs."""
    sizes, (few, many) = (QUICK_NODES, QUICK_VMS) if quick else (NODES, VMS)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        for nodes in sizes:
            costs = {vms: [pool.submit(cost, nodes, vms).result() for _ in range(rounds)] for vms in (few, many)}
            for at, (what, unit) in enumerate(COSTS):
                for vms, found in costs.items():
                    name, goal = f"{nodes} simulated nodes adopt {vms} VMs: {what}", None if at else MOST_S
                    yield Figure(name, unit, tuple(each[at] for each in found), most=goal, note=NOTE)
                growth = tuple(large[at] / small[at] for small, large in zip(costs[few], costs[many], strict=True))
                yield Figure(f"  {many} VMs : {few} VMs", "×", growth, median=GROWTH_MOST, note=NOTE)
