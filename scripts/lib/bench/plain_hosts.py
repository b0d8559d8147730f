"""Hosts with libvirt alone: no corosync, no daemon and no hook. Their starts are the yardstick for a failover."""

import contextlib
import itertools
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.node import Node

from bench import libvirt_own
from bench.vm_scene import LIMIT_S, PARALLEL

VIRSH = ("virsh", "-q", "-c", "qemu:///system", "define /tmp/NAME.xml; start NAME")


class PlainHosts:
    """The hosts have a witness too, so that both sides of the comparison bear its cost."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._witness = cluster.vm_witness()
        self._serial = itertools.count(1)

    def starts(self, spread: Sequence[int]) -> int:
        """Start this many new VMs on each host, and remove them. Returns the ns until the last one ran."""
        where = {
            node: [self._prepare(node) for _ in range(count)] for node, count in zip(self._cluster.nodes, spread, strict=True)
        }
        began = time.time_ns()
        with ThreadPoolExecutor() as pool:
            list(pool.map(_start, where, where.values()))
        for node, names in where.items():
            for name in names:
                self._witness.await_running(name, node)
        last: int = max(fact["wall"] for fact in self._witness.facts() if fact.get("state") == "running")
        libvirt_own.on("end", PARALLEL, where)
        return last - began

    def _prepare(self, node: Node) -> str:
        name = f"plain-{next(self._serial)}"
        self._cluster.storage.create_image(name)
        node.path(f"/tmp/{name}.xml").write_text(domain_xml(name))
        return name


def _start(node: Node, names: Sequence[str]) -> None:
    """Start as many at once as the daemon does. More would only win a larger share of a machine that has other work."""
    node.run(["xargs", f"--max-procs={PARALLEL}", "--replace=NAME", *VIRSH], input="\n".join(names), timeout=LIMIT_S)


@contextlib.contextmanager
def pair() -> Iterator[PlainHosts]:
    """Yield two hosts. Each has had a VM already, because libvirt inspects QEMU at its first."""
    with Cluster(2, hypervisor=True, hook=False) as cluster:
        cluster.start_hypervisors()
        hosts = PlainHosts(cluster)
        hosts.starts((1, 1))
        yield hosts
