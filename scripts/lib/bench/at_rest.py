"""What a node with VMs costs at rest, against the last release and Pacemaker. docs/reference/performance.md has the method.

The period is two self-checks long. The processor time includes processes that have ended. The wake-ups are voluntary context
switches, without threads that have ended. The memory is the median of ten looks. It is mostly imported code, in the daemon and
its helpers. One node has ten VMs, and is neither master nor DC. Another has one VM, and may be Pacemaker's DC.
"""

import compileall
import re
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from lab import disk
from lab.fencing.test_hold import holds
from lab.machine import CHECKOUT
from lab.node import Node
from lab.texts import encrypted_conf
from lab.waiting import wait_for

from bench import cost, defaults, pacemaker
from bench.contenders import PacemakerVms
from bench.figures import Figure
from bench.headlines import CPU, MEMORY, ONE_VM, TEN_VMS, WAKE_UPS
from bench.peers import OURS, PACEMAKER, RELEASED, Progress, against, each_of
from bench.vm_scene import VmWorld
from bench.vms import ORDINARY

ROUNDS = 1
PERIOD_S, QUICK_PERIOD_S = 250, 5
"""Two periods of the self-check, which begins at the first tick of 5 s after a pause of 120 s. One also asks the agents."""
WARM_S = 120
"""The self-check runs more often in the first two minutes."""
LOOKS = 10
"""The memory is the median of this many looks in a period."""
NODES = {TEN_VMS: 3, ONE_VM: 2}
OF_COROSYNC = f"{CPU}, of which corosync"
OF_LIBVIRTD = f"{CPU}, libvirtd beside that"
UNITS = {CPU: "% of a core", OF_COROSYNC: "% of a core", OF_LIBVIRTD: "% of a core", WAKE_UPS: "a second", MEMORY: "MB"}
STATUS = "processor time of `status`"
STATUS_ROUNDS = 20
DETACHED = re.compile(r"keeper\.process|^@.*holder|^sbd: ")
"""The processes that no unit of the lab has started."""


class Counters(NamedTuple):
    """The processor seconds of a node so far, and the wake-ups of its threads."""

    program: float
    corosync: float
    libvirtd: float
    wake_ups: dict[str, int]
    at: float


def figures(rounds: int, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Measure three clusters side by side. In each, n3 has ten VMs, and n2 has one."""
    homes = {f"vm{number}": 3 for number in range(defaults.MANY)} | {"single": 2}
    theirs = PacemakerVms(homes, disk=disk.USUAL, more={"conf": encrypted_conf}, **ORDINARY)
    trees = {OURS: CHECKOUT, RELEASED: defaults.last_tree()}
    for tree in trees.values():
        compileall.compile_dir(tree / "corolistener", quiet=1)  # as the package does
    with defaults.ours() as current, defaults.ours(trees[RELEASED]) as released:
        for world in (current, released):
            fill(world)
        warm_at = time.monotonic() + (0 if quick else WARM_S)
        with theirs:
            pacemaker.start_sbd(theirs.cluster.nodes, disk.DEVICE)
            worlds = {OURS: current, RELEASED: released, PACEMAKER: theirs}
            yield from statuses({name: (worlds[name].node(3), tree) for name, tree in trees.items()}, quick)
            time.sleep(max(0, warm_at - time.monotonic()))
            seconds = QUICK_PERIOD_S if quick else PERIOD_S
            progress(f"peers: {rounds} × {seconds} s at rest")
            nodes = {(row, name): world.node(nodeid) for row, nodeid in NODES.items() for name, world in worlds.items()}
            periods = [period(nodes, seconds) for _ in range(rounds)]
            assert all(map(runs_sbd, theirs.cluster.nodes)), "sbd has ended"
    for row in NODES:
        for what, unit in UNITS.items():
            found = {name: [each[row, name][what] for each in periods] for name in worlds}
            yield from each_of(f"{what}, {row}", unit, found)
            if what == CPU:
                yield from against(PACEMAKER, f"{what}, {row}", found)
                yield from against(RELEASED, f"{what}, {row}", found)


def fill(world: VmWorld) -> None:
    """Start the VMs, and wait until their nodes are in their lasting state."""
    for count, node in ((defaults.MANY, world.node(3)), (1, world.node(2))):
        world.populate(node, count)
        wait_for(partial(holds, node), "the keeper has a hold")
        node.cli("events")  # loads the cipher, as every daemon does sooner or later


def runs_sbd(node: Node) -> bool:
    return any(" ".join(each.argv).startswith("sbd: inquisitor") for each in node.processes())


def processes(node: Node) -> list[int]:
    """Return all processes of corolistener, or of Pacemaker and sbd."""
    detached = [each.pid for each in node.processes() if DETACHED.search(" ".join(each.argv))]
    return sorted(set(cost.family(node, [node.pid("daemon"), node.pid(pacemaker.UNIT), *detached])))


def counters(node: Node) -> Counters:
    program = processes(node)
    corosync = cost.family(node, [node.pid("corosync")])
    libvirtd = [each.pid for each in node.processes() if each.argv and Path(each.argv[0]).name == "libvirtd"]
    return Counters(
        program=cost.spent_by(program),
        corosync=cost.spent_by(corosync),
        libvirtd=cost.spent_by(libvirtd),
        wake_ups=cost.wake_ups([*program, *corosync]),
        at=time.monotonic(),
    )


def period(nodes: Mapping[tuple[str, str], Node], seconds: float) -> dict[tuple[str, str], dict[str, float]]:
    """Return the figures of each node in one period."""
    before = {key: counters(node) for key, node in nodes.items()}
    began = time.monotonic()
    memory = defaultdict(list)
    for look in range(1, LOOKS + 1):
        for key, node in nodes.items():
            memory[key].append(cost.together(processes(node)))
        time.sleep(max(0, began + look * seconds / LOOKS - time.monotonic()))
    return {key: means(before[key], counters(node)) | {MEMORY: statistics.median(memory[key])} for key, node in nodes.items()}


def means(first: Counters, last: Counters) -> dict[str, float]:
    seconds = last.at - first.at
    program = last.program - first.program
    corosync = last.corosync - first.corosync
    return {
        CPU: 100 * (program + corosync) / seconds,
        OF_COROSYNC: 100 * corosync / seconds,
        OF_LIBVIRTD: 100 * (last.libvirtd - first.libvirtd) / seconds,
        WAKE_UPS: sum(count - first.wake_ups.get(thread, 0) for thread, count in last.wake_ups.items()) / seconds,
    }


def statuses(installations: Mapping[str, tuple[Node, Path]], quick: bool) -> Iterator[Figure]:
    """Measure `corolistener status` of each tree on its node, in turn."""
    found = defaultdict(list)
    for _ in range(2 if quick else STATUS_ROUNDS):
        for name, (node, tree) in installations.items():
            found[name].append(status_ms(node, tree))
    yield from each_of(STATUS, "ms", found)
    yield from against(RELEASED, STATUS, found)


def status_ms(node: Node, tree: Path) -> float:
    """Return the processor time of the command. bash counts only its child, and not the way into the node."""
    command = [sys.executable, "-I", "-S", str(tree / "corolistener/__main__.py"), "status"]
    timed = node.run(["bash", "-c", 'TIMEFORMAT="%U %S"; time "$@" >/dev/null', "bash", *command])
    return 1000 * sum(map(float, timed.stderr.split()[-2:]))
