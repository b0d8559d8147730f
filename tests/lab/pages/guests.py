"""The cluster on which the pages about VMs are played."""

import contextlib
import json
import re
from collections.abc import Iterator
from functools import partial

from lab import manual
from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.manual import Step
from lab.node import Node
from lab.pages.pair import empty_pair
from lab.stories import PATIENT
from lab.texts import encrypted_conf
from lab.typist import Typist
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

TIMERS = {"token": 10_000, "coefficient": 0}
SMALL = {"reserved_memory_percent": 90}
"""Small VMs fill such a node."""


def wired(cluster: Cluster) -> None:
    """Give each node the bridge br0 with a cable, and the driver that virt-install needs."""
    for node in cluster.nodes:
        node.hypervisor.add_drivers("storage")
        cluster.ip(f"link add g{node.name} type veth peer name eth1 netns {node.init.pid}", f"link set g{node.name} up")
        node.ip("link add br0 type bridge", "link set eth1 master br0 up", "link set br0 up")


@contextlib.contextmanager
def playing(nodes: int, **settings: object) -> Iterator[tuple[Vms, Typist]]:
    """Provide a cluster with these keys of `[vms]`, and its typist."""
    conf = partial(encrypted_conf, quorum="\ttwo_node: 1\n" if nodes == 2 else "")
    with vms(nodes, verdict=False, before=wired, conf=conf, timers=TIMERS, fencing=PATIENT, vms=settings) as made:
        made.witness.stop()  # it reads neither qcow2 nor the VMs of virt-install
        with Typist(made.cluster.nodes, {"vmbr0": "br0"}) as typist:  # the vmbr0 of a lab node carries the ring
            yield made, typist


@contextlib.contextmanager
def playing_on_pair() -> Iterator[tuple[Vms, Typist]]:
    """Like `playing`, on the README's pair."""
    with empty_pair(verdict=False, before=wired) as made:
        made.witness.stop()
        with Typist(made.cluster.nodes, {"vmbr0": "br0"}) as typist:
            yield made, typist


def start_filling(made: Vms, name: str, node: Node, percent: float) -> None:
    """Start a VM that takes this share of what a node offers, so that outputs do not depend on this machine."""
    host = json.loads(node.cli("vm", "list", "--json").stdout)["nodes"][0]
    offered_mib = host["memory_mib"] * (100 - host["reserved_percent"]) / 100
    made.cluster.storage.create_image(name)
    node.hypervisor.define(name, domain_xml(name, memory_mib=int(offered_mib * percent / 100)))
    node.hypervisor.virsh("start", name)
    made.cared_for(name)


def await_vm(node: Node, name: str, **wanted: object) -> None:
    """Wait until `vm show --json` has these values."""

    def as_wanted() -> bool:
        shown = json.loads(node.cli("vm", "show", name, "--json", check=False).stdout or "{}")
        return wanted.items() <= shown.items()

    wait_for(as_wanted, f"{name} has {wanted}", every=1)


def install_web(made: Vms, typist: Typist) -> None:
    """Create web on n1, as docs/guide/vms.md does. The guest is emulated, because it boots slowly under nested KVM."""
    image = made.cluster.storage.create_image("web")
    made.node(1).run(["qemu-img", "convert", "-O", "qcow2", image, f"{SHARED}/web.qcow2"])
    install = manual.commands("vms", "Protect a VM")[0]
    typist.type(f"XDG_CACHE_HOME=/tmp {install} --virt-type qemu")
    made.cared_for("web")


def any_size(step: Step) -> Step:
    """Return the step without its amounts of memory, for those that follow from this machine's memory."""
    return step._replace(shown=[re.sub(r"[\d.]+ [MG]iB", "...iB", line) for line in step.shown])
