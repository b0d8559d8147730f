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

from bench import busy, cost, plain_hosts
from bench.figures import Figure
from bench.stamps import MS
from bench.vm_scene import LIMIT_S, Rescue, VmWorld
from corolistener.core.model.config import Timing

ORDINARY = {"token": 1000, "coefficient": 0}
PROFILES = {"token 1000": ORDINARY, "tuned": TUNED}
REACH_S = {"token 1000": 4.5, "tuned": 1.5}
ROUNDS = 5
MANY = 30
IDLE_VMS = 100
ALL_RUN = f"{MANY} VMs lost: proof → all run"
AGAINST_VIRSH = f"{ALL_RUN} : the same starts by virsh"
SUSPENDED = f"link cut: end of the lease → {MANY} VMs suspended"
SUSPENDED_BUSY = f"{SUSPENDED}, under full load"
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


def moves(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with many VMs, and live migrations."""
    with VmWorld(hook=True, **ORDINARY) as vm_world:
        yield from many_lost(vm_world, rounds, progress)
        yield from migrated(vm_world, rounds, progress)


def suspends(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure how soon a node without quorum has suspended its VMs, by QEMU's times. That must fit into `grace_ms`."""
    with VmWorld(hook=True, **ORDINARY) as vm_world:
        names = vm_world.populate(vm_world.node(3), MANY)
        yield cut(SUSPENDED, vm_world, names, rounds, progress)
        with busy.processors(rounds * LIMIT_S):
            loaded = cut(SUSPENDED_BUSY, vm_world, names, rounds, progress)
        yield loaded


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


def many_lost(vm_world: VmWorld, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with many VMs, and the same starts by virsh.

    In the same round, two hosts without corolistener get as many VMs by `virsh define` and `start`, four at a time on each.
    """
    first = []
    ours = []
    plain = []
    with plain_hosts.pair() as hosts:
        for number in range(1, rounds + 1):
            rescue = vm_world.rescued(MANY)
            vm_world.clear()
            first.append((rescue.told - rescue.proven) / MS)
            ours.append((rescue.running[-1] - rescue.proven) / MS)
            plain.append(hosts.starts(rescue.spread) / MS)
            progress(f"vms: {MANY} lost, {number}/{rounds}: {ours[-1]:.0f} ms, virsh {plain[-1]:.0f} ms")
            vm_world.back()
    yield Figure(f"{MANY} VMs lost: proof → libvirt has defined the first", "ms", tuple(first), median=50, note=KILL_NOTE)
    yield Figure(ALL_RUN, "ms", tuple(ours))
    yield Figure(f"{MANY} starts by virsh", "ms", tuple(plain))
    yield Figure(AGAINST_VIRSH, "×", tuple(mine / its for mine, its in zip(ours, plain, strict=True)), median=1.2)


def migrated(vm_world: VmWorld, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the pause that a live migration gets because only the target's daemon resumes the VM."""
    nodes = vm_world.cluster.nodes[:2]
    (name,) = vm_world.populate(nodes[0], 1)
    pauses = tuple(vm_world.migrated(name, nodes[number % 2]) / MS for number in range(1, rounds + 1))
    progress(f"vms: {rounds} migrations")
    yield Figure("live migration: the VM has arrived → it is resumed", "ms", pauses, median=50, note=MIGRATION_NOTE)


def cut(title: str, vm_world: VmWorld, names: Sequence[str], rounds: int, progress: Progress) -> Figure:
    """Cut the link of the node that has these VMs, once in each round. The goal is the default grace."""
    taken = []
    for number in range(1, rounds + 1):
        lost, suspended = vm_world.cut_off(names)
        taken.append((suspended[-1] - lost) / MS)
        progress(f"{title}, {number}/{rounds}: {taken[-1]:.0f} ms")
    return Figure(title, "ms", tuple(taken), most=Timing().grace_ms)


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
