"""Clusters whose nodes run VMs, and repeated faults of one of these nodes: `VmWorld`.

Every round uses new VMs, so the node that starts one must define it in libvirt. libvirt's event about that ends the daemon's
part of the time. The VM witness observes all rounds, and its result (no VM ran twice) is checked at the end.
"""

import itertools
import signal
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from lab import guest
from lab.agents import Manner
from lab.hypervisor import domain_xml
from lab.machine import tell
from lab.node import Node
from lab.stories import status
from lab.vm_stories import MIGRATE_URI, URI, Vms
from lab.waiting import wait_for

from bench import libvirt_news, libvirt_own, stamps
from bench.stamps import Fact

LIMIT_S = 150.0
REST_S = 1.0
PARALLEL = 4
"""The default of vms.parallel_starts."""
USUAL = dict.fromkeys(("grace_ms", "margin_ms", "restart_ms", "watchdog_timeout_ms", "heartbeat_ms"))
"""The daemon's default durations instead of the lab's short ones."""
OWN = "/var/lib/own"
SILENCE = "table ip silence { chain out { type filter hook output priority 0; icmp type destination-unreachable drop; }; }"
"""The kernel of a killed node would report corosync's closed port, and knet would give the link up at once."""


@dataclass(frozen=True, slots=True)
class Rescue:
    """Times of one round, wall clock in ns: kill of the node; new view on the master; start of fencing;
    proof; libvirt on the new nodes defined the first VM; it started the first VM; each VM ran (`running`, in order of time).
    `spread`: the number of VMs that each node got."""

    killed: int
    seen: int
    fencing: int
    proven: int
    told: int
    started: int
    running: tuple[int, ...]
    spread: tuple[int, ...]


class VmWorld(Vms):
    """Three nodes with VMs and the daemon's default durations. The faults happen to n3, which is never master."""

    def __init__(
        self,
        fencing: dict[str, Any] | None = None,
        disk: dict[str, Any] | None = None,
        hook: bool = False,
        more: dict[str, Any] | None = None,
        **timers: Any,
    ) -> None:
        """`hook` installs libvirt's hook. It would also add to Pacemaker's times. `more`: further arguments of Vms."""
        vms = {"uri": URI, "migrate_uri": MIGRATE_URI, "migrate_tls": False}
        more = dict(more or {})
        if disk:
            more["disk"] = disk
        super().__init__(timers=timers, hook=hook, disk_faults=False, fencing={**USUAL, **(fencing or {})}, vms=vms, **more)
        self._serial = itertools.count(1)

    def __enter__(self) -> Self:
        """Start one VM on each node. libvirt inspects QEMU at its first VM, which takes a second and must not count."""
        self.up()
        for node in self.cluster.nodes:
            libvirt_own.on("start", PARALLEL, {node: (names := self.apart(node, 1))})
            libvirt_own.on("end", PARALLEL, {node: names})
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.down(verdict=kind is None)

    # -- VMs

    def xml_of(self, name: str) -> str:
        """Return the definition of a managed VM."""
        return domain_xml(name)

    def populate(self, node: Node, count: int) -> tuple[str, ...]:
        """Start `count` new VMs on a node, and wait until the cluster manages them."""
        names = self._names("m", count)
        for name in names:
            self.cluster.storage.create_image(name)
            node.path(f"/tmp/{name}.xml").write_text(self.xml_of(name))
        libvirt_own.on("start", 4 * PARALLEL, {node: names})
        self.cared_for(*names)
        return names

    def apart(self, node: Node, count: int) -> tuple[str, ...]:
        """Define new VMs on a node without starting them. Their images are local, so the daemon does not manage them."""
        names = self._names("o", count)
        node.path(OWN).mkdir(exist_ok=True)
        for name in names:
            image = node.path(f"{OWN}/{name}.img")
            image.write_bytes(guest.image())
            node.path(f"/tmp/{name}.xml").write_text(domain_xml(name, f"{OWN}/{name}.img"))
        return names

    def clear(self) -> None:
        """Remove all VMs from n1 and n2."""
        found = {node: sorted(node.hypervisor.states()) for node in self.cluster.nodes[:2]}
        libvirt_own.on("end", PARALLEL, found)
        wait_for(lambda: not any(node.hypervisor.processes() for node in found), "no VM is left", LIMIT_S, 0.2)

    def _names(self, kind: str, count: int) -> tuple[str, ...]:
        turn = next(self._serial)
        return tuple(f"{kind}{turn}-{number}" for number in range(count))

    def _first(self, names: Iterable[str], state: str, since: int, on: Callable[[str], bool]) -> dict[str, int]:
        """Return when each VM was first in `state` after `since`, on a node that `on` accepts. The times come from QEMU."""
        wanted, found = set(names), dict[str, int]()
        for fact in self.witness.facts():
            so = fact["kind"] == "vm" and fact["state"] == state and fact["vm"] in wanted
            if so and fact["wall"] >= since and on(fact["node"]):
                found.setdefault(fact["vm"], fact["wall"])
        return found

    def all_are(self, names: Sequence[str], state: str, since: int, on: Callable[[str], bool]) -> tuple[int, ...]:
        """Wait until each VM was in this state. Returns the times in order."""

        def so() -> bool:
            return len(self._first(names, state, since, on)) == len(names)

        wait_for(so, f"{len(names)} VMs are {state}", LIMIT_S, 0.2)
        return tuple(sorted(self._first(names, state, since, on).values()))

    # -- a node is killed

    def kill(self, after_s: float) -> int:
        """Kill n3 after a pause, as silently as a loss of power. Returns when."""
        n3 = self.cluster.node(3)
        n3.run(["nft", "-f", "-"], input=SILENCE)
        time.sleep(after_s)
        began = time.time_ns()
        tell(n3.init.pid, signal.SIGKILL)
        n3.power_off()
        return began

    def rescued(self, count: int) -> Rescue:
        """Kill n3, which has `count` VMs, and wait until they run elsewhere. Returns the times."""
        n1, n2, n3 = self.cluster.nodes
        names = self.populate(n3, count)
        files = {node: self.cluster.directory / f"{node.name}-{names[0]}" for node in (n1, n2)}
        watching = [libvirt_news.start(node, file) for node, file in files.items()]
        try:
            wait_for(lambda: all(stamps.facts(file) for file in files.values()), "the listener for libvirt's events is ready")
            began = self.kill(REST_S)
            running = self.all_are(names, "running", began, lambda name: name != n3.name)
            time.sleep(0.2)
        finally:
            for each in watching:
                each.kill()
                each.wait()
        spread = tuple(len(set(names) & set(node.hypervisor.running())) for node in (n1, n2))
        return self._rescue(began, names, files.values(), running, spread)

    def _rescue(
        self, began: int, names: Sequence[str], files: Iterable[Path], running: tuple[int, ...], spread: tuple[int, ...]
    ) -> Rescue:
        lines = [line for node in self.on for line in stamps.lines(node.log_text(), began)]
        heard = sorted((fact for file in files for fact in stamps.facts(file)), key=lambda fact: int(fact["wall"]))
        told = {
            "view": _least(line.wall for line in lines if line.code == "view"),
            "fencing": _least(line.wall for line in lines if line.code == "fencing"),
            "proven": _least(line.wall for line in lines if line.code == "proven" and line.fields.get("node") == "3"),
            "defined": stamps.first(heard, _libvirt("defined", names)),
            "started": stamps.first(heard, _libvirt("started", names)),
        }
        if None in told.values():
            raise AssertionError(f"the VMs run elsewhere, but some events were not observed: {told}")
        return Rescue(began, *(int(each or 0) for each in told.values()), running, spread)

    def migrated(self, name: str, to: Node) -> int:
        """Migrate a VM. Returns how long it stayed suspended on its target after its memory had arrived, in ns."""
        file = self.cluster.directory / f"{to.name}-{name}-{next(self._serial)}"
        watching = libvirt_news.start(to, file)
        try:
            wait_for(lambda: stamps.facts(file), "the listener for libvirt's events is ready")
            self.cluster.node(1).cli("vm", "migrate", name, "--to", to.name)
            resumed = wait_for(lambda: stamps.first(stamps.facts(file), _libvirt("resumed", [name])), "it is resumed")
        finally:
            watching.kill()
            watching.wait()
        return resumed - max(fact["wall"] for fact in filter(_libvirt("suspended", [name]), stamps.facts(file)))

    def back(self) -> None:
        """Power n3 on, and wait until it may get VMs and the cluster is settled."""
        n1, _, n3 = self.cluster.nodes
        self.clear()
        n3.power_on(start=True)
        self.whole(n1)

    def whole(self, asked: Node) -> None:
        """Wait until all three nodes are present and can take VMs."""

        def so() -> bool:
            nodes = status(asked).get("nodes", [])
            return len(nodes) == 3 and not any(each["why"] for each in nodes) and all(map(self.capable, self.cluster.nodes))

        wait_for(so, "all nodes have joined", LIMIT_S, 0.2)

    # -- a link is cut

    def cut_off(self, names: Sequence[str]) -> tuple[int, tuple[int, ...]]:
        """Cut n3's link. Returns when n3 learned that quorum is lost, and when each VM was suspended. Then the link is healed.

        The fence agent fails meanwhile. With a proof, the VMs would be started elsewhere instead of being resumed.
        """
        n1, _, n3 = self.cluster.nodes
        self.power.manner[3] = Manner.FAILS
        try:
            time.sleep(REST_S)
            began = time.time_ns()
            n3.cut()
            suspended = self.all_are(names, "paused", began, lambda name: name == n3.name)
            told = [line.wall for line in stamps.lines(n3.log_text(), began) if line.code in stamps.CUT_OFF]
        finally:
            n3.heal()
        self.all_are(names, "running", suspended[-1], lambda name: name == n3.name)
        self.whole(n1)
        del self.power.manner[3]
        return told[0], suspended


def _least(found: Iterable[int]) -> int | None:
    return min(found, default=None)


def _libvirt(what: str, names: Sequence[str]) -> Callable[[Fact], bool]:
    """Match libvirt's event `what` about one of these VMs."""
    return lambda fact: fact["kind"] == "libvirt" and fact["what"] == what and fact["vm"] in names
