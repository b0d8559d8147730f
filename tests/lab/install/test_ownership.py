"""libvirt's default `dynamic_ownership` takes an image from a running VM. What the setup writes prevents that.

Block devices must still work, and `check` must name a disk that QEMU's user cannot open.
"""

import sys
from pathlib import Path

import pytest

from lab import disk, guest
from lab.hypervisor import QEMU_UID, domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.vm_stories import checked, vms
from lab.waiting import wait_for

SETUP = f"""from corolistener.cli.checks import ownership
from corolistener.settings.schema import Settings, Vms
assert ownership.turn_off(Settings(vms=Vms(uri="qemu:///system", shared_storage=("{SHARED}",))))"""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def complaint(node: Node) -> list[str]:
    return [line for line in checked(node) if "dynamic_ownership" in line]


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


LUN, HOOK = "/dev/shm/lun", "/etc/libvirt/hooks/qemu.d/corolistener"


def about_disks(node: Node) -> str:
    return "\n".join(line for line in checked(node) if "QEMU's user " in line)


@pytest.mark.skipif(bool(disk.cannot()), reason=disk.cannot())
def test_a_vm_starts_from_a_block_device_that_udev_has_made_for_root(tmp_path: Path) -> None:
    with disk.SharedDisk(tmp_path, faults=False) as lun, vms(nodes=1, verdict=False, vms={"manage": "tagged"}) as made:
        n1 = made.node(1)
        with lun.file.open("r+b") as file:
            file.write(guest.image())
        n1.run(["cp", "-a", lun.device(n1), LUN])  # a device node of its own
        n1.run(["chmod", "660", LUN])
        xml = domain_xml("web", LUN).replace("disk type='file'", "disk type='block'").replace("source file=", "source dev=")
        n1.hypervisor.define("web", xml)
        assert "Permission denied" in n1.hypervisor.ask("start", "web").stderr
        assert about_disks(n1).startswith(f"error    vms: {LUN}: web does not start here")

        made.install_hooks()
        n1.path(HOOK).write_text(n1.path(HOOK).read_text().replace("give_devices", "as_in_an_earlier_release"))
        assert about_disks(n1).endswith("`corolistener hooks install`")
        n1.kill_daemon()
        wait_for(lambda: "give_devices" in n1.path(HOOK).read_text(), "the next daemon has renewed the hook")
        assert about_disks(n1).startswith("ok")
        for _ in ("first start", "after a boot or a new activation"):
            n1.run(["chown", "0", LUN])
            n1.hypervisor.virsh("start", "web")
            n1.hypervisor.virsh("destroy", "web")

        n1.hypervisor.define("db", domain_xml("db", image := made.cluster.storage.create_image("db")))
        n1.run(["chown", "0", image])
        assert f"{image}: db does not start here" in about_disks(n1)
        assert "Permission denied" in n1.hypervisor.ask("start", "db").stderr, "the hook leaves shared files alone"
