"""libvirt's default `dynamic_ownership` takes an image from a running VM. What the setup writes prevents that."""

import sys

import pytest

from lab.hypervisor import QEMU_UID
from lab.machine import SHARED
from lab.node import Node
from lab.vm_stories import vms

SETUP = f"""from corolistener.cli.checks import ownership
from corolistener.settings.schema import Settings, Vms
assert ownership.turn_off(Settings(vms=Vms(uri="qemu:///system", shared_storage=("{SHARED}",))))"""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def complaint(node: Node) -> list[str]:
    return [line for line in node.cli("check", check=False).stdout.splitlines() if "dynamic_ownership" in line]


def test_the_end_of_an_instance_takes_the_image_until_the_setup_has_run() -> None:
    with vms(nodes=2, verdict=False, vms={"manage": "tagged"}, timers={"token": 3000, "coefficient": 0}) as made:
        n1, n2 = made.cluster.nodes
        made.cluster.storage.create_image("web")
        image = made.cluster.storage.image("web")
        for node in (n1, n2):
            conf = node.path("/etc/libvirt/qemu.conf")
            conf.write_text(conf.read_text().replace("dynamic_ownership = 0\n", ""))
            node.hypervisor.restart()
            node.hypervisor.define("web")

        def owner_after_a_second_instance() -> int:
            n1.hypervisor.virsh("start", "web")
            assert image.stat().st_uid == QEMU_UID
            assert "lock" in n2.hypervisor.ask("start", "web").stderr  # libvirt ends the instance that cannot lock the image
            owner = image.stat().st_uid
            n1.hypervisor.virsh("destroy", "web")
            return owner

        assert complaint(n2)[0].startswith("error")
        assert owner_after_a_second_instance() == 0
        for node in (n1, n2):
            node.run([sys.executable, "-c", SETUP])
            node.hypervisor.restart()
        n1.run(["chown", str(QEMU_UID), f"{SHARED}/web.img"])
        assert not complaint(n2)
        assert owner_after_a_second_instance() == QEMU_UID
