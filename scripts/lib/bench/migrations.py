"""`vm migrate` of a small and of a large VM, and a drain of ten, against the last release and plain `virsh migrate`.

Each cluster has three nodes with the default settings, and its own release's hook. n3 is in maintenance, so the VMs go back and
forth between n1 and n2. The plain pair has no daemon and no hook, and one virsh after the other migrates its VMs. The three
take turns in each round. A time is that of the commands on the source, from spawn to exit. The guest's pause lasts from QEMU's
stop on the source to QEMU's resume on the target, as the witness has recorded them.
"""

import contextlib
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.node import Node, daemon_argv
from lab.vm_witness import VmWitness
from lab.waiting import wait_for

from bench import defaults
from bench.figures import Figure
from bench.peers import OURS, RELEASED, Progress
from bench.stamps import MS
from bench.vm_scene import LIMIT_S, REST_S, VmWorld

ROUNDS = 5
MANY = 10
PLAIN = "plain libvirt"
MIGRATE = "`vm migrate` of a small VM"
DRAIN = f"a drain of {MANY} VMs"
LARGE = "`vm migrate` with 1 GiB of touched memory"
TOUCHES = "fb 31c0 8ed8 66bb00002000 6766ff03 6681c300100000 6681fb00002040 72ec f4 ebfd"
"""A boot sector that changes each page of 1 GiB once, and then halts. It relies on QEMU without KVM."""
TOUCHED_KIB = 1 << 20
PAUSE = "the guest's pause in a migration"


def run_own_command(node: Node, *words: str) -> None:
    """Run a command of the release that the node's daemon has. The launcher would always find this checkout."""
    program, *arguments = daemon_argv(*words)
    launch = [program] if node.release is None else [sys.executable, "-I", "-S", f"{node.release}/corolistener/__main__.py"]
    node.run([*launch, *arguments], timeout=LIMIT_S)


class Pair:
    """Two hosts with plain libvirt. All VMs run on `source`."""

    def __init__(self, cluster: Cluster, witness: VmWitness) -> None:
        self.cluster = cluster
        self.witness = witness
        self.source, self.target = cluster.nodes[:2]
        self.names: list[str] = []

    def add_vms(self, count: int) -> None:
        """Start more VMs."""
        for _ in range(count):
            name = f"plain-{len(self.names)}"
            self.cluster.storage.create_image(name)
            self.source.hypervisor.define(name)
            self.source.hypervisor.virsh("start", name)
            self.names.append(name)

    def switch_to_large_vm(self) -> None:
        """Start a VM, and wait until it has touched its memory. The earlier VMs stay where they are."""
        hypervisor = self.source.hypervisor
        self.names = ["large"]
        self.cluster.storage.create_image("large")
        sector = bytes.fromhex(TOUCHES).ljust(510, b"\0") + b"\x55\xaa"
        self.cluster.storage.image("large").write_bytes(sector.ljust(1 << 20, b"\0"))
        hypervisor.define("large", domain_xml("large", memory_mib=1040, kvm=False))
        hypervisor.virsh("start", "large")
        wait_for(lambda: int(hypervisor.virsh("dommemstat", "large").split()[-1]) > TOUCHED_KIB, "the guest is full", LIMIT_S)

    def migrate(self) -> None:
        """Migrate the only VM."""
        self.source.hypervisor.migrate(self.names[0], self.target.hypervisor)

    def drain(self) -> None:
        """Migrate all VMs."""
        for name in self.names:
            self.source.hypervisor.migrate(name, self.target.hypervisor)

    def turn_around(self) -> None:
        """Wait until all VMs run on the target, and make that the source."""
        for name in self.names:
            self.witness.await_running(name, self.target)
        self.source, self.target = self.target, self.source

    def last_pause_ms(self) -> float:
        """Return how long the first VM stood still on its way to `source`."""
        before, after = self.witness.intervals(self.names[0], "running")[-2:]
        assert before.until is not None
        return (after.since - before.until) / MS


class ManagedPair(Pair):
    """n1 and n2 of a cluster."""

    def __init__(self, world: VmWorld) -> None:
        super().__init__(world.cluster, world.witness)
        self.world = world
        self.is_drained = False
        run_own_command(self.source, "maintenance", world.node(3).name, "on")

    def add_vms(self, count: int) -> None:
        self.names += self.world.populate(self.source, count)

    def switch_to_large_vm(self) -> None:
        super().switch_to_large_vm()
        self.world.cared_for(*self.names)

    def migrate(self) -> None:
        run_own_command(self.source, "vm", "migrate", self.names[0], "--to", self.target.name)

    def drain(self) -> None:
        run_own_command(self.source, "drain", self.source.name, "--stay")
        self.is_drained = True

    def turn_around(self) -> None:
        if self.is_drained:
            run_own_command(self.source, "maintenance", self.source.name, "off")
        self.is_drained = False
        super().turn_around()


@contextlib.contextmanager
def plain_pair() -> Iterator[Pair]:
    """Yield two hosts without corosync, daemon and hook."""
    with Cluster(2, hypervisor=True, hook=False) as cluster, cluster.vm_witness() as witness:
        cluster.start_hypervisors()
        yield Pair(cluster, witness)
        witness.assert_never_twice()


@contextlib.contextmanager
def managed_pair(release: Path | None = None) -> Iterator[Pair]:
    """Yield a cluster of this checkout, or of a release. The lab has installed this checkout's hook in either case."""
    with defaults.ours(release) as world:
        for node in world.cluster.nodes:
            run_own_command(node, "hooks", "install")
        yield ManagedPair(world)


def time_ms(pair: Pair, move: Callable[[], None]) -> float:
    """Return how long a move of all VMs takes."""
    time.sleep(REST_S)
    began = time.monotonic_ns()
    move()
    taken = time.monotonic_ns() - began
    pair.turn_around()
    return taken / MS


def compare(title: str, taken: Mapping[str, Sequence[float]], goals: Mapping[str, float]) -> Iterator[Figure]:
    """Yield the values of each side, and the ratios of ours to the others. `goals` has the most for a ratio's median."""
    for side, values in taken.items():
        yield Figure(f"{title}: {side}", "ms", tuple(values))
    for side in (RELEASED, PLAIN):
        ratios = tuple(mine / its for mine, its in zip(taken[OURS], taken[side], strict=True))
        yield Figure(f"{title}: {OURS} : {side}", "×", ratios, median=goals.get(side))


def migrations(pairs: Mapping[str, Pair], rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the migration of one VM. The first one does not count: libvirt inspects QEMU, and Python compiles modules."""
    taken: dict[str, list[float]] = {side: [] for side in pairs}
    pauses: dict[str, list[float]] = {side: [] for side in pairs}
    for pair in pairs.values():
        pair.add_vms(1)
        time_ms(pair, pair.migrate)
    for number in range(1, rounds + 1):
        for side, pair in pairs.items():
            taken[side].append(time_ms(pair, pair.migrate))
            pauses[side].append(pair.last_pause_ms())
            progress(f"migration {number}/{rounds}, {side}: {taken[side][-1]:.0f} ms, pause {pauses[side][-1]:.0f} ms")
    yield from compare(MIGRATE, taken, {PLAIN: 1.5})
    yield from compare(PAUSE, pauses, {RELEASED: 1.5})


def drains(pairs: Mapping[str, Pair], rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the drain of a host."""
    taken: dict[str, list[float]] = {side: [] for side in pairs}
    for pair in pairs.values():
        pair.add_vms(MANY - len(pair.names))
    for number in range(1, rounds + 1):
        for side, pair in pairs.items():
            taken[side].append(time_ms(pair, pair.drain))
            progress(f"drain {number}/{rounds}, {side}: {taken[side][-1]:.0f} ms")
    yield from compare(DRAIN, taken, {PLAIN: 1.1})


def large_migrations(pairs: Mapping[str, Pair], rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the migration of a guest whose memory takes most of the time."""
    taken: dict[str, list[float]] = {side: [] for side in pairs}
    for pair in pairs.values():
        pair.switch_to_large_vm()
    for number in range(1, rounds + 1):
        for side, pair in pairs.items():
            taken[side].append(time_ms(pair, pair.migrate))
            progress(f"large migration {number}/{rounds}, {side}: {taken[side][-1]:.0f} ms")
    yield from compare(LARGE, taken, {PLAIN: 1.2})


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure small migrations, drains, and large migrations."""
    with managed_pair() as current, managed_pair(defaults.last_tree()) as released, plain_pair() as plain:
        pairs = {OURS: current, RELEASED: released, PLAIN: plain}
        yield from migrations(pairs, rounds, progress)
        yield from drains(pairs, rounds, progress)
        yield from large_migrations(pairs, rounds, progress)
