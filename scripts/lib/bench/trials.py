"""The cost of trial starts: the daemon's effect runs in this process, and asks the real libvirtd of one node."""

import asyncio
import os
import time
from collections.abc import Iterator

from lab.cluster import Cluster
from lab.node import Node

from bench import cost
from bench.figures import Figure
from corolistener.core.model.needs import checksum_of_definitions
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId, VmName

VMS = 100
REST_S = 120.0
INSTALL = """virt-install --name NAME --virt-type qemu --memory 256 --import --osinfo debian11 --boot uefi --tpm default
    --disk none --network bridge=vmbr0 --graphics vnc --print-xml"""
DISK = "<disk type='file'><source file='/var/lib/shared/NAME.img'/><target dev='vda'/></disk>"
NOTE = "Trial starts: the processor time of the effect, libvirtd and QEMU. The VMs are from virt-install, with UEFI and TPM."


def figures(quick: bool) -> Iterator[Figure]:
    """Measure one trial of every definition, and the repetitions that follow."""
    with Cluster(nodes=1, hypervisor=True, hook=False) as cluster:
        cluster.start_hypervisors()
        node = cluster.node(1)
        node.hypervisor.define("NAME", node.run(INSTALL.split()).stdout.replace("<devices>", f"<devices>{DISK}"))
        first_s, percent = asyncio.run(_measure(node, node.run(["virsh", "dumpxml", "NAME"]).stdout, quick))
    yield Figure(f"trial starts of {VMS} VMs: CPU after a change of packages", "s", (first_s,), note=NOTE)
    yield Figure(f"trial starts of {VMS} VMs: CPU at rest", "% of a core", (percent,), note=NOTE, median=1)


async def _measure(node: Node, xml: str, quick: bool) -> tuple[float, float]:
    from corolistener.effects.vm.hypervisor import Hypervisor  # other parts of the bench run without libvirt
    from corolistener.effects.vm.settings import Manage, VmSettings
    from corolistener.effects.vm.trial.rounds import REPEAT_S, Trials

    def text(name: str, _definition: str) -> bytes:
        return xml.replace("NAME", name).encode()

    uri = f"qemu:///system?socket={node.path('/run/libvirt/libvirt-sock')}"
    settings = VmSettings(uri=uri, manage=Manage.SHARED, shared_storage=())
    hypervisor = Hypervisor(settings, NodeId(1), lambda *_: None, lambda *_: None, text)
    answered = asyncio.Event()
    trials = Trials(hypervisor, (), text, answered.set)
    vms = [Vm(VmName(f"vm{number}"), 1, definition=str(number)) for number in range(VMS)]
    trials.set_managed_vms(vms)
    pids = [os.getpid(), node.pid("libvirtd")]
    before = cost.spent_by(pids)
    await hypervisor.open()
    try:
        hypervisor.tasks.spawn(trials.try_definitions_forever())
        await asyncio.wait_for(answered.wait(), 300)
        first_s = cost.spent_by(pids) - before
        assert (trials.tried, trials.refused) == (checksum_of_definitions(vms), ()), trials.refused
        await asyncio.sleep(0 if quick else REPEAT_S)
        before = cost.spent_by(pids)
        began = time.monotonic()
        await asyncio.sleep(3 if quick else REST_S)
        return first_s, (cost.spent_by(pids) - before) / (time.monotonic() - began) * 100
    finally:
        await hypervisor.close()
