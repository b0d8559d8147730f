"""The figures about the heartbeat disk: the time until the VM of a node that is cut off runs elsewhere, and the processor time
for 64 slots."""

import re
import threading
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace

from lab import disk as lab_disk
from lab import pairs, qdevice, texts
from lab.cluster import Cluster
from lab.stories import status
from lab.waiting import wait_for

from bench import cost, stamps
from bench.figures import Figure
from bench.stamps import MS
from bench.vm_scene import REST_S, VmWorld
from bench.vms import ORDINARY
from corolistener.core.model.disk import Cell
from corolistener.effects.disk.layout import CELLS, SLOTS, Layout, encode_cell

ROUNDS = 5
GOAL_MS = 2000
"""One beat and one second."""
ARBITER_GOAL_MS = 3000
SURVIVOR_NOTE = (
    "Two nodes: corosync-quorumtool is called in a loop on the survivor. n1 is master, and wins ties with both devices."
    " corosync-qdevice has the timeouts of `config qdevice`. corosync reports the new ring only after that device has polled."
)
CUT_NOTE = (
    "Network cut: three nodes with a heartbeat disk (loop devices over one file), without fence agents and watchdogs. The"
    " points are the master's log lines `view` and `proven`, and QEMU's timestamp of the first instruction."
)
CPU_NOTE = (
    "64 slots: one real node has the majority of the votes, and the bench writes the records of 63 absent nodes once a second."
    " The figure is the daemon and its worker process, minus the same daemon without a disk. It includes their system calls,"
    " but not the kernel's threads that copy the data of a loop device."
)

Progress = Callable[[str], None]


def figures(rounds: int | None, idle_s: float, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Yield each figure as soon as it is measured."""
    yield from cut(rounds or (1 if quick else ROUNDS), progress)
    yield from survivor(rounds or (1 if quick else ROUNDS), progress)
    yield from processor(idle_s, progress)


def cut(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure from the cut of a node's link until its VM runs elsewhere."""
    found = []
    with VmWorld({"agent": None}, lab_disk.USUAL, **ORDINARY) as world:
        n1, _, n3 = world.cluster.nodes
        for number in range(1, rounds + 1):
            names = world.populate(n3, 1)
            time.sleep(REST_S + number / rounds)  # the cut falls into different parts of a beat
            began = time.time_ns()
            n3.cut()
            (running,) = world.all_are(names, "running", began, lambda name: name != n3.name)
            lines = list(stamps.lines(n1.log_text(), began))
            seen, proven = (min(line.wall for line in lines if line.code == code) for code in ("view", "proven"))
            assert world.proofs(n3) == {"disk"}
            found.append((running - began, seen - began, proven - seen, running - proven))
            progress(f"disk: cut {number}/{rounds}: {found[-1][0] / MS:.0f} ms in total")
            world.clear()
            n3.heal()
            world.whole(n1)
    parts = (
        ("network cut, token 1000, only the disk: cut → its VM runs elsewhere", None),
        ("  corosync: cut → view without the node", None),
        ("  corolistener: view → proof by the disk", GOAL_MS),
        ("  corolistener and libvirt: proof → running", None),
    )
    for (name, goal), values in zip(parts, zip(*found, strict=True), strict=True):
        yield Figure(name, "ms", tuple(each / MS for each in values), median=goal, note=CUT_NOTE)


def survivor(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure from the death of one of two nodes until the other is quorate, with the disk and with corosync-qdevice."""
    kinds = (
        ("the disk", pairs.two_node_conf, {"disk": lab_disk.USUAL}, ARBITER_GOAL_MS),
        ("corosync-qdevice", qdevice.conf, {}, None),
    )
    for kind, conf, settings, goal in kinds:
        settings = settings | {"cluster": {"on_takeover": "keep"}}
        with Cluster(2, conf, settings=settings, disk_faults=False, **pairs.TIMERS) as cluster:
            device = None if goal else qdevice.Qnetd(cluster)
            for node in cluster.nodes:
                node.start_all(pull=False)
            for victim, which in zip(cluster.nodes, ("the preferred node", "the other node"), strict=True):
                found = []
                for number in range(1, rounds + 1):
                    device.await_votes() if device else wait_for(lambda: _ready(cluster), "the arbiter is ready")
                    found.append(_kill(victim, *cluster.others(victim)))
                    progress(f"disk: two nodes with {kind}, {which} {number}/{rounds}: {sum(found[-1]):.0f} ms")
                    victim.power_on(start=True)
                name = f"two nodes with {kind}, token 1000: {which} is killed → the survivor is quorate"
                yield Figure(name, "ms", tuple(map(sum, found)), note=SURVIVOR_NOTE)
                yield Figure(
                    "  after corosync's new ring", "ms", tuple(rest for _, rest in found), median=goal, note=SURVIVOR_NOTE
                )


def _ready(cluster: Cluster) -> bool:
    seen = [status(node) for node in cluster.nodes]
    return all(each.get("arbiter", {}).get("state") == "ready" and each["master"] == 1 for each in seen)


def _kill(victim, other) -> tuple[float, float]:
    """Return the time in ms until the survivor's corosync has a new ring, and from then until it is quorate in that ring."""
    time.sleep(REST_S)
    began, ring = time.monotonic(), None
    victim.power_off()
    while time.monotonic() < began + 60:
        said = other.run(["corosync-quorumtool", "-s"], check=False).stdout
        if re.search(r"^Nodes: +1$", said, re.MULTILINE):
            ring = ring or time.monotonic()
            if re.search(r"^Quorate: +Yes", said, re.MULTILINE):
                return (ring - began) * 1000, (time.monotonic() - ring) * 1000
    raise TimeoutError("the survivor has no quorum")


def processor(seconds: float, progress: Progress) -> Iterator[Figure]:
    """Measure what the beats add to an idle daemon."""
    progress(f"disk: {SLOTS} slots, twice {seconds:g} s")
    with Cluster(1, _crowded, settings={"disk": lab_disk.USUAL}, disk_faults=False) as cluster:
        (node,), done, spent = cluster.nodes, threading.Event(), []
        cluster.start_corosync()
        others = threading.Thread(target=_beat, args=(cluster.disk, done))
        others.start()
        try:
            for settings in (cluster.settings, {}):
                node.write_settings(**settings)
                node.start_daemon()
                wait_for(lambda: status(node).get("phase") == "settled", "it is master")
                time.sleep(max(3, seconds / 4))
                workers = [each.pid for each in node.processes() if "rawworker" in " ".join(each.argv)]
                spent.append(cost.shares([node.pid("daemon"), *workers], seconds))
                node.stop_daemon()
        finally:
            done.set()
            others.join()
    (daemon, worker), (plain,) = spent
    name = f"heartbeat disk, {SLOTS} slots in use: CPU over {seconds:g} s"
    yield Figure(name, "% of a core", (daemon + worker - plain,), median=0.2, note=CPU_NOTE)
    yield Figure("  of which the worker process", "% of a core", (worker,), note=CPU_NOTE)


def _crowded(nodes, **timers) -> str:
    """Return a corosync.conf with SLOTS nodes, in which the real one is a majority."""
    absent = [
        SimpleNamespace(nodeid=n, name=f"n{n}", address=f"{texts.NETWORK}.{100 + n}", prio=1) for n in range(2, SLOTS + 1)
    ]
    return texts.plain_conf([*nodes, *absent], **timers).replace("nodeid: 1\n", f"nodeid: 1\n\t\tquorum_votes: {SLOTS}\n")


def _beat(disk: lab_disk.SharedDisk, done: threading.Event) -> None:
    sequence = 0
    while not done.wait(1):
        sequence += 1
        for slot in range(1, SLOTS):
            record = encode_cell(CELLS, Cell(slot + 1, 1, sequence, "b" * 36, "i" * 16, running=10), time.time())
            for index in Layout(SLOTS).record_cells(slot):
                disk.put(index, record)
