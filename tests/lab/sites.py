"""Clusters as an administrator has them, with the default durations, and the steps of an ordinary bad day.

Every node runs one VM. A VM has kept its memory if it still has its QEMU process. No node boots by itself: one that a watchdog
or an agent has hit stays off.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from lab import disk, guest, pairs, qdevice
from lab.cluster import Cluster, Conf, Node, plain_conf, stays, wait_for
from lab.hypervisor import domain_xml
from lab.stories import everything, settled, status
from lab.vm_stories import QUICK, Vms, vms

NAMES = ("web", "db", "mail")
"""The VMs of n1, n2 and n3."""
TIMERS = {"token": 3000, "coefficient": 0, "knet_ping_interval": 500, "knet_ping_timeout": 2000}
DEFAULTS = dict.fromkeys(QUICK)
"""Removes the lab's short durations from [fencing]."""
LIMIT_S = 200
"""Longer than `start_grace_s`, a deadline and a start together."""


class Site(NamedTuple):
    """The nodes of a cluster, and its means of fencing. The agents have a network of their own."""

    nodes: int
    agents: bool = False
    dogs: bool = False
    disk: bool = False
    device: bool = False

    @property
    def conf(self) -> Conf:
        if self.device:
            return qdevice.conf
        return pairs.two_node_conf if self.nodes == 2 else plain_conf


SITES = {
    "three": Site(3, agents=True, dogs=True),
    "three-agents": Site(3, agents=True),
    "three-watchdogs": Site(3, dogs=True),
    "two-agents": Site(2, agents=True, dogs=True),
    "two-device": Site(2, agents=True, dogs=True, device=True),
    "two-disk": Site(2, dogs=True, disk=True),
}


def on(*names: str) -> pytest.MarkDecorator:
    """Parametrize `site` with these of SITES."""
    return pytest.mark.parametrize("site", [SITES[name] for name in names], ids=names)


@contextlib.contextmanager
def empty(site: Site, before: Callable[[Cluster], object] = lambda cluster: None, **sections: Any) -> Iterator[Vms]:
    """Provide a site without VMs. n1 is master."""
    fencing = DEFAULTS | ({} if site.agents else {"agent": None}) | sections.pop("fencing", {})
    if site.disk:
        sections["disk"] = disk.USUAL

    def prepare(cluster: Cluster) -> None:
        if site.device:
            qdevice.Qnetd(cluster)
        before(cluster)

    with vms(site.nodes, conf=site.conf, timers=TIMERS, dogs=site.dogs, before=prepare, fencing=fencing, **sections) as made:
        settled(made.cluster, made.node(1))
        if site.disk:
            wait_for(lambda: all(status(node).get("arbiter", {}).get("state") == "ready" for node in made.on), "the arbiter")
        if site.nodes == 2:
            pairs.whole(made.cluster)
        yield made


@contextlib.contextmanager
def busy(site: Site, **sections: Any) -> Iterator[Vms]:
    """Provide a site whose VMs are on a share with locks."""
    with empty(site, **sections) as made:
        for name, node in zip(NAMES, made.cluster.nodes, strict=False):
            made.start(name, node)
        yield made


class San:
    """One block device for each VM. It has no lock across nodes, and the witness does not see its VM."""

    def __init__(self, directory: Path, names: Sequence[str], faults: bool) -> None:
        self._stack = contextlib.ExitStack()
        self.luns: dict[str, disk.SharedDisk] = {}
        for name in names:
            (directory / name).mkdir()
            self.luns[name] = self._stack.enter_context(disk.SharedDisk(directory / name, faults))
            self.luns[name].put(0, guest.image())
        self.settings = {"shared_storage": [f"/etc/lun-{name}" for name in names]}

    def close(self) -> None:
        self._stack.close()

    def attach(self, cluster: Cluster) -> None:
        for node in cluster.nodes:
            for name, lun in self.luns.items():
                node.run(["cp", "-a", lun.device(node), f"/etc/lun-{name}"])  # the machine's own device keeps its owner

    def start(self, made: Vms, name: str, node: Node) -> None:
        xml = domain_xml(name, f"/etc/lun-{name}").replace("disk type='file'", "disk type='block'")
        node.hypervisor.define(name, xml.replace("source file=", "source dev="))
        node.hypervisor.virsh("start", name)
        made.cared_for(name)
        self.await_writes(name)

    def counts(self, name: str) -> guest.Counts:
        return guest.counts(self.luns[name].file)

    def await_writes(self, name: str) -> None:
        before = self.counts(name).count
        wait_for(lambda: self.counts(name).count > before + 8, f"{name} executes", LIMIT_S)

    @contextlib.contextmanager
    def hanging(self, *nodes: Node) -> Iterator[None]:
        """Let the paths of these nodes hang, that to the heartbeat disk too."""
        disks = [each for each in (*self.luns.values(), nodes[0].cluster.disk) if each is not None]
        try:
            for each in disks:
                each.set(disk.Manner.HANGS, *nodes)
            yield
        finally:
            for each in disks:
                each.set(disk.Manner.WORKS, *nodes)


def processes(*nodes: Node) -> dict[Node, dict[str, int]]:
    """Return the QEMU processes of these nodes, for `unharmed`."""
    return {node: node.hypervisor.processes() for node in nodes}


def unharmed(before: Mapping[Node, Mapping[str, int]], seconds: float) -> None:
    """Check for `seconds` that these nodes keep their power, and their VMs their memory."""

    def whole() -> bool:
        return all(node.on and had.items() <= node.hypervisor.processes().items() for node, had in before.items())

    stays(whole, "no node is reset or switched off, and no VM is destroyed", seconds, every=0.5)


def all_run(made: Vms, *nodes: Node) -> None:
    """Wait until these nodes run every VM, and one of them has the cloud IP and the service."""
    for name in NAMES[: len(made.cluster.nodes)]:
        made.runs_on(name, *nodes, limit=LIMIT_S)
    wait_for(lambda: sum(map(everything, nodes)) == 1, "one node serves", LIMIT_S, every=0.5)


def shut_down(when: Mapping[Node, float]) -> None:
    """Shut each host down after its seconds, as systemd does. No guest may be left when its host goes off."""
    clock = iter(range(2 * LIMIT_S))
    told: set[Node] = set()

    def step() -> bool:
        now = next(clock) / 2
        for node in (node for node in when if node.on):
            if node not in told and now >= when[node]:
                told.add(node)
                node.path("/run/lab/daemon.stop").touch()
                node.send("daemon", signal.SIGTERM)
            elif node in told and node.pid("daemon") is None:
                assert not node.hypervisor.processes(), f"{node.name} goes off with its guests"
                node.stop_corosync()
                node.power_off()
        return not any(node.on for node in when)

    wait_for(step, "the hosts are off", LIMIT_S - 1, every=0.5)
    assert told == set(when)
    assert not any(node.dog and node.dog.bitten for node in when)
