"""Three real daemons that find many running VMs at their start. The VMs are those of libvirt's test driver.

That driver runs inside each daemon, and reads its VMs from a file. So the VMs cost no memory, and libvirt's work counts as the
daemon's.
"""

import contextlib
import json
import os
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from lab.cluster import Cluster, LabError
from lab.machine import SHARED
from lab.node import Node
from lab.pages.pair import NO_SERVICE
from lab.waiting import wait_for

FILE = "/etc/corolistener/vms.xml"
SETTINGS = {"vms": {"uri": f"test://{FILE}", "shared_storage": [SHARED]}, "fencing": {"watchdog": "off"}, **NO_SERVICE}
TIMERS = {"token": 3000, "coefficient": 650}
"""corosync's defaults."""
LIMIT_S = 120
THREADS_MOST = 150
"""A run ends here, because the daemons have real-time priority, and would stall this machine."""
REST_S, REST_SHARE = 1.0, 0.05
"""The daemons are at rest if together they use less than this share of a core for this time."""
DOMAIN = """
<domain type='test'>
  <name>{name}</name>
  <uuid>{uuid}</uuid>
  <memory unit='MiB'>1</memory>
  <os><type>hvm</type></os>
  <devices>
    <disk type='file' device='disk'><source file='{shared}/{name}.img'/><target dev='vda'/></disk>
  </devices>{state}
</domain>"""
OFF = "<test:runstate xmlns:test='http://libvirt.org/schemas/domain/test/1.0'>5</test:runstate>"


class ManyVms:
    """`count` VMs, spread evenly over the nodes. `most_threads` is the largest number that was seen in one daemon."""

    def __init__(self, cluster: Cluster, count: int) -> None:
        self.cluster = cluster
        self.homes = {f"vm{number}": cluster.nodes[number % len(cluster.nodes)] for number in range(count)}
        self.pids: list[int] = []
        self.most_threads = 0

    def write_vms(self, node: Node, off: int) -> None:
        """Write the node's VMs into the driver's file, with `off` more that are off, and give it an image of every VM."""
        names = [name for name, home in self.homes.items() if home is node]
        states = dict.fromkeys(names, "") | {f"off{node.nodeid}-{number}": OFF for number in range(off)}
        domains = "".join(DOMAIN.format(name=name, uuid=uuid.uuid4(), shared=SHARED, state=states[name]) for name in states)
        node.path(FILE).write_text(f"<node>{domains}</node>")
        for name in self.homes:
            (self.cluster.storage.directory / f"{name}.img").write_bytes(bytes(4096))

    def start_daemons(self) -> None:
        self.cluster.start_daemons()
        wait_for(lambda: all(node.pid("daemon") for node in self.cluster.nodes), "the daemons run")
        self.pids = [node.pid("daemon") or 0 for node in self.cluster.nodes]

    def adopt(self) -> None:
        """Start the daemons, and count their threads until every node knows every VM and the daemons are at rest."""
        self.start_daemons()
        wait_for(self._is_adopted_after_a_while, f"{len(self.homes)} VMs are adopted", LIMIT_S)

    def _is_adopted_after_a_while(self) -> bool:
        known = all(map(self.is_known_to, self.cluster.nodes))
        before = self._processor_seconds()
        end = time.monotonic() + REST_S
        while time.monotonic() < end:
            self.count_threads()
            time.sleep(0.005)
        return known and self._processor_seconds() - before < REST_SHARE * REST_S

    def _processor_seconds(self) -> float:
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)  # clock_getcpuclockid

    def count_threads(self) -> None:
        self.most_threads = max(self.most_threads, *(len(os.listdir(f"/proc/{pid}/task")) for pid in self.pids))
        if self.most_threads > THREADS_MOST:
            raise LabError(f"a daemon has {self.most_threads} threads")

    def is_known_to(self, node: Node) -> bool:
        """Return whether the node's list for libvirt's hook names all VMs. Reading that list costs the daemon nothing."""
        listed = node.path("/var/lib/corolistener/managed")
        return listed.exists() and self.homes.keys() <= set(listed.read_text().split())

    def assert_all_run_at_home(self) -> None:
        vms = json.loads(self.cluster.nodes[0].cli("vm", "list", "--json").stdout)["vms"]
        running = {vm["name"]: vm["node"] for vm in vms if vm["state"] == "running"}
        assert running == {name: home.nodeid for name, home in self.homes.items()}


@contextlib.contextmanager
def many_vms(count: int, release: Path | None = None, off: int = 0) -> Iterator[ManyVms]:
    """Provide a quorate cluster whose daemons are not started yet. Each node also has `off` VMs that have never run."""
    with Cluster(3, hypervisor=True, hook=False, settings=SETTINGS, **TIMERS) as cluster:
        made = ManyVms(cluster, count)
        for node in cluster.nodes:
            node.release = release
            made.write_vms(node, off)
        cluster.start_corosync()
        cluster.wait_quorate()
        yield made
