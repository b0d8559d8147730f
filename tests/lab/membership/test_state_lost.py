"""libvirt loses its state while VMs run: their definitions, or that they run at all."""

import pytest

from lab.node import Node
from lab.stories import PATIENT, noted
from lab.vm_stories import vms
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def restart_without(node: Node, *patterns: str) -> None:
    """Restart the node's libvirtd, and delete these files while it is off."""
    connected = len(noted(node, "hypervisor-connected"))
    node.hypervisor.stop()
    for pattern in patterns:
        directory, _, name = pattern.rpartition("/")
        found = list(node.path(directory).glob(name))
        assert found, pattern
        for each in found:
            each.unlink()
    node.hypervisor.start()
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connected, "the daemon is connected again")


def test_a_vm_that_libvirt_forgets_is_defined_again_and_not_started_beside_itself() -> None:
    with vms(fencing=PATIENT) as made:
        n3 = made.node(3)
        made.start("web", n3)
        old = n3.hypervisor.processes()["web"]
        restart_without(n3, "/etc/libvirt/qemu/web.xml")
        wait_for(lambda: noted(n3, "vm-definition-restored", vm="web"), "it is defined again")
        assert n3.path("/etc/libvirt/qemu/web.xml").exists()
        assert n3.hypervisor.processes()["web"] == old

        restart_without(n3, "/run/libvirt/qemu/web.xml", "/etc/libvirt/qemu/web.xml")
        wait_for(lambda: n3.hypervisor.processes().get("web") not in (old, None), "it was started anew")
        made.runs_on("web", n3)
        wait_for(lambda: noted(n3, "vm-process-ended", vm="web"), "the end of the old process is logged")
        wait_for(lambda: n3.hypervisor.states().get("web") == "running", "libvirt knows that it runs")

        # The daemon restarts too, so only the ledger knows the VM.
        old = n3.hypervisor.processes()["web"]
        n3.hypervisor.stop()
        for lost in ("/run/libvirt/qemu/web.xml", "/etc/libvirt/qemu/web.xml"):
            n3.path(lost).unlink()
        n3.kill_daemon()
        n3.hypervisor.start()
        wait_for(lambda: len(noted(n3, "vm-process-ended", vm="web")) == 2, "the next daemon ends the process")
        assert old not in n3.hypervisor.processes().values()
        made.runs_on("web", *made.cluster.nodes)
