"""Live migrations that break at a chosen message. Each node has its own device for the disk, so no lock reaches another node.

Only the guest judges: it must always read what it has written, and must write again after the repair.
"""

import argparse
import contextlib
import math
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

from lab import guest
from lab.agents import Manner, agent
from lab.cluster import Cluster, cannot
from lab.disk import SharedDisk
from lab.disk import cannot as cannot_share
from lab.hypervisor import domain_xml
from lab.machine import CHECKOUT, LabError, poll
from lab.node import Node, daemon_argv
from lab.vm_stories import Vms, vms
from lab.vms import breaker, proofreader
from lab.vms.common import (
    CALM,
    fetch_vms,
    sees_room_everywhere,
)
from lab.vms.migrations import (
    FENCING,
    await_label,
)
from lab.vms.test_last_answer import URI
from lab.waiting import wait_for

LUN = "/dev/shm/lun"
LOCAL_URI = f"qemu:///system?socket={breaker.SOCKET}"
CALLS = ("source-perform", "target-prepare", "target-finish")
MEMORY = ("memory-middle", "memory-end", "memory-receipt")
FAULTS = ("reset", "stall", "source-cable", "target-cable")
LAST_POINTS = ("memory-end", "memory-receipt", "target-finish-call", "target-finish-answer")
UNFENCED_S = 40
"""At LAST_POINTS, the target also stays cut off and unfenced until libvirt's keepalives have given it up."""
PER_SEED = 4
STALL_S = (1, 6)
CABLE_S = 20
"""A cable returns after this time, or when the fence agent switches its node on again."""
LIMIT_S = 180


class Break(NamedTuple):
    """The point of lab/vms/breaker, and the fault there."""

    point: str
    fault: str


POINTS = [*(f"{call}-{way}" for call in CALLS for way in ("call", "answer")), *MEMORY]
BREAKS = [Break(point, fault) for point in POINTS for fault in FAULTS]
BREAKS += [Break(point, "target-unfenced") for point in LAST_POINTS]
ROUND = math.ceil(len(BREAKS) / PER_SEED)
"""This many seeds play each break once. The next round has another order."""


def drawn(seed: int) -> list[Break]:
    number, place = divmod(seed, ROUND)
    return Random(number).sample(BREAKS, len(BREAKS))[place::ROUND]


class Run:
    """The migrations of `web` in one cluster. The seed chooses the nodes, and the length of each stall."""

    def __init__(self, made: Vms, disk: Path, seed: int) -> None:
        self.made = made
        self.disk = disk
        self.random = Random(seed)

    def start_vm(self) -> None:
        node = self.random.choice(self.made.on)
        xml = domain_xml("web", LUN).replace("type='file'", "type='block'").replace("source file", "source dev")
        node.hypervisor.define("web", xml.replace("type='raw'", "type='raw' cache='none'"))
        node.hypervisor.virsh("start", "web")
        self.made.cared_for("web")
        self.host = self._settle()

    def play(self, wanted: Break) -> None:
        """Break one migration, repair everything, and print the ending."""
        source = self.host
        target = self.random.choice(self.made.cluster.others(source))
        starts = guest.counts(self.disk).starts
        print(*wanted, f"from {source.name} to {target.name}", end=": ", flush=True)
        relay = source if wanted.point.startswith("source") else target
        relay.path(breaker.ORDERS / wanted.point).touch()
        reached = relay.path(breaker.REACHED)
        command = daemon_argv("vm", "migrate", "web", "--to", target.name, "--no-wait")
        client = source.popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self._await(lambda: reached.exists() or client.poll(), "the migration reaches the point", 0.01)
        assert reached.exists(), f"the migration has failed before the point: {client.communicate()[0]}"
        if wanted.fault == "source-cable":
            self._pull_cable(source, reached)
        elif wanted.fault == "target-cable":
            self._pull_cable(target, reached)
        elif wanted.fault == "target-unfenced":
            self._pull_cable(target, reached, UNFENCED_S)
        else:
            if wanted.fault == "stall":
                time.sleep(self.random.uniform(*STALL_S))
            reached.write_text(breaker.RESET)
        self._await(lambda: client.poll() is not None, "the client has ended")
        client.communicate()
        self.host = self._settle()
        print(f"on {self.host.name}, boots: {guest.counts(self.disk).starts - starts}", flush=True)

    def _pull_cable(self, node: Node, reached: Path, unfenced_s: float = 0) -> None:
        """The node keeps its disk. A call that the relay holds has already crossed the cable, and an answer has not."""
        boot_id = node.boot_id
        self.made.power.manner[node.nodeid] = Manner.FAILS
        node.cut(carrier=True)
        reached.write_text(breaker.PASS)
        time.sleep(unfenced_s)
        self.made.power.manner.clear()
        if not poll(lambda: node.boot_id != boot_id, CABLE_S):
            with contextlib.suppress(LabError):  # the node has just lost its power, and its port with it
                node.heal()

    def _settle(self) -> Node:
        """Wait until the VM can migrate again, and its guest has read and written. Return its node."""
        self._await(self._only_host, "the cluster is whole, and has one instance of the VM")
        count = guest.counts(self.disk).count
        self._await(lambda: guest.counts(self.disk).count > count + 2, "the guest writes")
        host = wait_for(self._only_host, "the VM has a node")
        await_label(host, "web")
        return host

    def _only_host(self) -> Node | None:
        nodes = self.made.cluster.nodes
        hosts = [node for node in nodes if node.hypervisor.processes()]
        if len(hosts) == 1 and all(_sees_rest(node, hosts[0]) and self.made.capable(node) for node in nodes):
            return hosts[0]
        return None

    def _await(self, condition: Callable[[], object], what: str, every_s: float = 0.2) -> None:
        """Wait, but fail as soon as the guest complains."""

        def holds() -> object:
            result = condition()
            complaint = proofreader.complaint(self.disk)
            assert not complaint, complaint
            return result

        wait_for(holds, what, LIMIT_S, every_s)


def _sees_rest(node: Node, host: Node) -> bool:
    """Return whether the node's daemon sees the VM at rest on `host`, and room on all nodes."""
    rows = [(vm["state"], vm["node"], vm["to"]) for vm in fetch_vms(node)["vms"]]
    return rows == [("running", host.nodeid, None)] and sees_room_everywhere(node)


@contextlib.contextmanager
def running(directory: Path, seed: int, product: Path | None = None) -> Iterator[Run]:
    """Provide three nodes with the VM. The daemons run the code in `product`, by default the checkout's."""

    def boot(node: Node) -> None:
        node.run(["cp", "-a", disk.device(node), LUN])
        node.start("breaker", [sys.executable, "-m", breaker.__name__], env={"PYTHONPATH": str(CHECKOUT / "tests")})
        wait_for(node.path(breaker.ORDERS).exists, f"the relay on {node.name} listens")

    def furnish(cluster: Cluster) -> None:
        for node in cluster.nodes:
            node.at_boot.append(boot)

    settings = {"uri": LOCAL_URI, "migrate_uri": URI, "shared_storage": [LUN]}
    fencing = FENCING | {"agent": [agent(1, 2, 3, then="on")]}
    with (
        SharedDisk(directory, faults=False) as disk,
        vms(verdict=False, timers=CALM, fencing=fencing, vms=settings, before=furnish, release=product) as made,
    ):
        made.witness.stop()
        disk.put(0, proofreader.image())
        run = Run(made, disk.file, seed)
        run.start_vm()
        yield run


def main() -> None:
    """Each seed plays four breaks on a new cluster. A seed does not fix how races end. A boot of the guest is no failure."""
    parser = argparse.ArgumentParser(prog="scripts/break-migrations", description=__doc__, epilog=main.__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=range(ROUND), help=f"default: 0 to {ROUND - 1}, which play all")
    parser.add_argument("--product", type=Path, help="let the daemons run this copy of the code, which must not be in /tmp")
    options = parser.parse_args()
    if why := cannot() or cannot_share():
        parser.error(f"no lab here: {why}")
    product = options.product.resolve() if options.product else None
    for seed in options.seeds:
        print(f"seed {seed}", flush=True)
        with tempfile.TemporaryDirectory() as directory, running(Path(directory), seed, product) as run:
            for each in drawn(seed):
                run.play(each)


if __name__ == "__main__":
    main()
