"""The figures about VMs, on real nodes with libvirtd and QEMU: the time until a lost node's VMs run elsewhere, the time until a
node without quorum has suspended its VMs, and the cost of a hundred VMs for an idle daemon."""

import time
import uuid
from collections.abc import Callable, Iterator, Sequence

from lab import hypervisor
from lab.cluster import TUNED, Cluster
from lab.node import Node
from lab.stories import status
from lab.waiting import wait_for

from bench import cost
from bench.figures import Figure
from bench.stamps import MS
from bench.vm_scene import LIMIT_S, PARALLEL, Rescue, VmWorld

ORDINARY = {"token": 1000, "coefficient": 0}
PROFILES = {"token 1000": ORDINARY, "tuned": TUNED}
REACH_S = {"token 1000": 4.5, "tuned": 1.0}
ROUNDS, MANY_ROUNDS = 5, 3
LOST, QUICK_LOST, CUT, IDLE_VMS = 30, 4, 10, 100
REST_S = 20.0
HYPERVISOR = "guests interpreted by QEMU (TCG)"
KILL_NOTE = (
    "Node killed: all its processes get SIGKILL, and the fence agent finds the node powered off. The measured points are, in"
    " order: the first log lines `view` and `fencing` of any daemon, and the master's line `proven` (each with the time of"
    " its event); libvirt's event that the VM is defined, received by a process on the new node (so libvirt's time to define"
    " the VM counts as corolistener's); libvirt's event that the VM has started suspended; QEMU's timestamp of the first"
    " instruction. An interval is negative if an event was received late, or if the daemon reacted to the node leaving the"
    " group before the quorum callback."
)
MANY_NOTE = (
    "Lost VMs: from the master's line `proven` to QEMU's timestamp of the last VM's first instruction. For comparison,"
    " libvirt-python alone defines, creates (suspended) and resumes the same number of VMs on each of the same two nodes,"
    f" {PARALLEL} at a time, timed from the first call."
)
CUT_NOTE = (
    "Link cut: from the node's first line `lease-ended` or `quorum-lost`, which has the time of corosync's callback, to QEMU's"
    " timestamp of the last stop. For comparison, ten threads suspend ten unmanaged VMs on that node in parallel, timed from"
    " the first call to the last stop."
)
MIGRATION_NOTE = "Live migration: between libvirt's events `suspended` and `resumed`, received by a process on the target."
IDLE_NOTE = "The 100 VMs use libvirt's test hypervisor. It runs inside the daemon's process, so the figures include it."
TEST_NODE = "<node><cpu><mhz>2000</mhz><model>x</model><active>{cpus}</active><nodes>1</nodes><sockets>1</sockets>"
TEST_NODE += "<cores>{cpus}</cores><threads>1</threads></cpu><memory>67108864</memory>{domains}</node>"
TEST_VM = """<domain type='test'><name>{name}</name><uuid>{uuid}</uuid><memory unit='MiB'>16</memory><vcpu>1</vcpu>
<os><type>hvm</type></os><devices>
<disk type='file' device='disk'><source file='/srv/shared/{name}.img'/><target dev='vda' bus='virtio'/></disk>
</devices></domain>"""
TEST_FILE = "/etc/corolistener/test.xml"

Progress = Callable[[str], None]


def cannot() -> str:
    """Return in one line why this machine cannot measure VMs, or ''."""
    return hypervisor.cannot()


def kills(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with one VM, with each profile of timers."""
    for name, timers in PROFILES.items():
        with VmWorld(**timers) as vm_world:
            yield from killed(vm_world, name, rounds, progress)


def moves(rounds: int, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with many VMs, and live migrations."""
    with VmWorld(**ORDINARY) as vm_world:
        yield from many_lost(vm_world, QUICK_LOST if quick else LOST, rounds, progress)
        yield from migrated(vm_world, 2 * rounds, progress)


def suspends(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure how soon a node without quorum has suspended its VMs."""
    with VmWorld(**ORDINARY) as vm_world:
        yield from cut(vm_world, rounds, progress)


def killed(vm_world: VmWorld, profile: str, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with one VM."""
    found: list[Rescue] = []
    for number in range(1, rounds + 1):
        found.append(vm_world.rescued(1))
        progress(f"vms: kill, {profile}, {number}/{rounds}: {(found[-1].running[0] - found[-1].killed) / MS:.0f} ms in total")
        vm_world.back()
    name, reach = f"node killed, {profile}: SIGKILL → its VM runs elsewhere", REACH_S[profile] * 1000
    parts: tuple[tuple[str, Callable[[Rescue], float], float | None], ...] = (
        (name, lambda r: r.running[0] - r.killed, reach),
        ("  corosync: SIGKILL → view without the node", lambda r: r.seen - r.killed, None),
        ("  corolistener: view → fencing", lambda r: r.fencing - r.seen, None),
        ("  agent, and the links' silence: fencing → proof", lambda r: r.proven - r.fencing, None),
        ("  corolistener: proof → libvirt on the new node has defined the VM", lambda r: r.told - r.proven, 50),
        ("  libvirt: defined → started, suspended", lambda r: r.started - r.told, None),
        ("  corolistener and libvirt: started → running", lambda r: r.running[0] - r.started, None),
    )
    for name, part, goal in parts:
        yield Figure(name, "ms", tuple(part(each) / MS for each in found), median=goal, note=KILL_NOTE)


def many_lost(vm_world: VmWorld, lost: int, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with many VMs, and libvirt's own time for the same starts."""
    found, own = list[Rescue](), list[int]()
    for number in range(1, rounds + 1):
        found.append(vm_world.rescued(lost))
        vm_world.clear()
        own.append(vm_world.own_starts(found[-1].spread))
        ours = found[-1].running[-1] - found[-1].proven
        progress(f"vms: {lost} lost, {number}/{rounds}: {ours / MS:.0f} ms, libvirt alone {own[-1] / MS:.0f} ms")
        vm_world.back()
    times = [each.running[-1] - each.proven for each in found]
    first = tuple((each.told - each.proven) / MS for each in found)
    yield Figure(f"{lost} VMs lost: proof → libvirt has defined the first", "ms", first, median=50, note=KILL_NOTE)
    yield Figure(f"{lost} VMs lost: proof → all of them run", "ms", tuple(each / MS for each in times), note=MANY_NOTE)
    yield Figure(f"{lost} VMs, libvirt's own time for the same starts", "ms", tuple(each / MS for each in own), note=MANY_NOTE)
    ratios = tuple(ours / its for ours, its in zip(times, own, strict=True))
    yield Figure(f"{lost} VMs lost: corolistener : libvirt alone", "×", ratios, median=1.15, note=MANY_NOTE)


def migrated(vm_world: VmWorld, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the pause that a live migration gets because only the target's daemon resumes the VM."""
    nodes = vm_world.cluster.nodes[:2]
    (name,) = vm_world.populate(nodes[0], 1)
    pauses = tuple(vm_world.migrated(name, nodes[number % 2]) / MS for number in range(1, rounds + 1))
    progress(f"vms: {rounds} migrations")
    yield Figure("live migration: the VM has arrived → it is resumed", "ms", pauses, median=50, note=MIGRATION_NOTE)


def cut(vm_world: VmWorld, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure ten VMs on a node whose link is cut, and ten others that libvirt alone suspends."""
    n3 = vm_world.cluster.node(3)
    others = vm_world.started_apart(n3, CUT)
    names = vm_world.populate(n3, CUT)
    ours, own = list[float](), list[float]()
    for number in range(1, rounds + 1):
        lost, suspended = vm_world.cut_off(names)
        ours.append((suspended[-1] - lost) / MS)
        own.append(vm_world.own_suspends(others) / MS)
        progress(f"vms: cut {number}/{rounds}: {ours[-1]:.1f} ms, libvirt alone {own[-1]:.1f} ms")
    yield Figure(f"link cut: own first callback → last of {CUT} VMs suspended", "ms", tuple(ours), median=100, note=CUT_NOTE)
    yield Figure(f"{CUT} VMs, libvirt's own time to suspend them at once", "ms", tuple(own), note=CUT_NOTE)
    ratios = tuple(mine / its for mine, its in zip(ours, own, strict=True))
    yield Figure(f"{CUT} VMs suspended: corolistener : libvirt alone", "×", ratios, note=CUT_NOTE)


def idle(seconds: float, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Measure a daemon with a hundred VMs, and two daemons without VMs."""
    progress(f"vms: {IDLE_VMS} VMs idle for {seconds:g} s")
    settings = {"vms": {"uri": f"test://{TEST_FILE}", "shared_storage": ["/srv/shared"]}}
    with Cluster(3, settings=settings, **ORDINARY) as cluster:
        names = [f"idle-{number}" for number in range(IDLE_VMS)]
        for node in cluster.nodes:
            node.path(TEST_FILE).write_text(test_file(names if node is cluster.node(1) else ()))
        cluster.start_corosync()
        cluster.wait_quorate()
        cluster.start_daemons()
        wait_for(lambda: all(cared_for(node, names) for node in cluster.nodes), f"{IDLE_VMS} VMs are managed", LIMIT_S, 0.5)
        time.sleep(0 if quick else REST_S)
        pids = [pid for node in cluster.nodes if (pid := node.pid("daemon"))]
        spent = cost.shares(pids, seconds)
        memory = [cost.rollup(pid) for pid in pids]
    name = f"idle daemon with {IDLE_VMS} VMs"
    yield Figure(f"{name}: proportional memory", "MB", (memory[0]["Pss"],), note=IDLE_NOTE)
    yield Figure(f"{name}: resident memory", "MB", (memory[0]["Rss"],), note=IDLE_NOTE)
    peers = tuple(each["Pss"] for each in memory[1:])
    yield Figure("  its two peers, no VMs: proportional memory", "MB", peers, note=IDLE_NOTE)
    yield Figure(f"{name}: CPU over {seconds:g} s", "% of a core", (spent[0],), note=IDLE_NOTE)
    yield Figure(f"  its two peers, no VMs: CPU over {seconds:g} s", "% of a core", tuple(spent[1:]), note=IDLE_NOTE)


def test_file(names: Sequence[str]) -> str:
    """Return the configuration of libvirt's test hypervisor, with these VMs running."""
    domains = "".join(TEST_VM.format(name=name, uuid=uuid.uuid5(hypervisor.NAMESPACE, name)) for name in names)
    return TEST_NODE.format(cpus=64, domains=domains)


def cared_for(node: Node, names: Sequence[str]) -> bool:
    """Return whether these VMs are in the node's committed ledger and their definitions are on its disk."""
    listed = node.path("/var/lib/corolistener/managed")
    shelf = node.path("/var/lib/corolistener/definitions")
    if not listed.exists() or not set(names) <= set(listed.read_text().split()):
        return False
    shelved = all(any((shelf / f"vm-{name}").glob("*.xml")) for name in names)
    return shelved and bool(status(node).get("ledger", {}).get("committed"))
