"""libvirt's default `dynamic_ownership` takes an image from a running VM. Our hook prevents that.

On a host without that default, block devices must still work, and `check` must name a disk that QEMU's user cannot open.
"""

from pathlib import Path

import pytest

from corolistener.cli.common.libvirt_defaults import LINES, QEMU_CONF
from lab import disk, guest
from lab.hypervisor import QEMU_UID, domain_xml, give
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted
from lab.vm_stories import lines_of_check, vms
from lab.vms.test_belongings import VARIABLES, furnish, with_uefi
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_the_end_of_an_instance_takes_the_image_until_the_hook_is_installed():
    with vms(nodes=2, verdict=False, timers={"token": 3000, "coefficient": 0}, hook=False) as made:
        n1, n2 = made.cluster.nodes
        image = made.cluster.storage.image("web")
        made.start("web", n1)
        n2.hypervisor.define("web")
        assert image.stat().st_uid == QEMU_UID
        assert "lock" in n2.hypervisor.ask("start", "web").stderr  # libvirt ends the instance that cannot lock the image
        assert image.stat().st_uid == 0

        give(image)
        made.install_hooks()

        def refusal():  # the failed start has frozen the VM for a moment
            done = n2.hypervisor.ask("start", "web")
            assert "web does not start here" in done.stderr
            return done.stderr

        wait_for(lambda: "belongs on n1" in refusal(), "the hook names the VM's node")
        assert image.stat().st_uid == QEMU_UID
        by_hand = n1.hypervisor.ask("migrate", "--live", "--unsafe", "--suspend", "web", "qemu+tcp://n2/system")
        assert "`corolistener vm migrate" in by_hand.stderr
        wait_for(lambda: n1.cli("vm", "migrate", "web", check=False).returncode == 0, "the advised command works")
        assert image.stat().st_uid == QEMU_UID

        n2.hypervisor.snapshot("web", "top", "--no-metadata")
        n2.hypervisor.virsh("destroy", "web")
        assert image.with_suffix(".top").stat().st_uid == QEMU_UID
        assert [node.name for node in (n1, n2) if f"{SHARED}/web" in node.run(["findmnt", "-l"]).stdout] == []


def test_a_second_vm_takes_no_image_from_a_running_guest():
    with vms(nodes=2, verdict=False, timers={"token": 3000, "coefficient": 0}) as made:
        n1, n2 = made.cluster.nodes
        image = made.cluster.storage.image("web")
        made.start("web", n1)
        n2.run(["ln", "-s", SHARED, "/var/lib/libvirt/vms"])
        n2.hypervisor.define("twin", domain_xml("twin", "/var/lib/libvirt/vms/web.img"))
        assert "lock" in n2.hypervisor.ask("start", "twin").stderr
        assert image.stat().st_uid == QEMU_UID
        assert not noted(n1, "vm-image-given-back"), "the hook has prevented it"

        made.start("rescue", n2)
        assert "lock" in n2.hypervisor.ask("attach-disk", "rescue", f"{SHARED}/web.img", "vdb").stderr
        wait_for(lambda: noted(n1, "vm-image-given-back", vm="web"), "the guest's host gives the image back")
        assert image.stat().st_uid == QEMU_UID


def test_a_protection_that_libvirtd_has_left_behind_ends_at_the_next_start():
    with vms(nodes=1, verdict=False) as made:
        n1 = made.node(1)
        made.start("web", n1)
        xml = n1.hypervisor.virsh("dumpxml", "web")
        n1.cli("vm", "stop", "web")
        n1.run([HOOK, "web", "stopped", "end", "-"], input=xml)
        assert "Read-only" in n1.run(["chown", "0", f"{SHARED}/web.img"], check=False).stderr
        n1.cli("vm", "start", "web")
        made.runs_on("web", n1)


@pytest.mark.long
def test_the_hook_protects_the_volumes_of_a_pool_but_no_variables_and_no_transient_overlay():
    disks = f"""
        <disk type='volume'><source pool='nas' volume='data.img'/><target dev='vdb'/></disk>
        <disk type='file'><source file='{SHARED}/scratch.img'/><target dev='vdc'/><transient/></disk>
    </devices>"""
    with vms(nodes=1, verdict=False, before=furnish, vms={"shared_storage": ["pool:nas"]}) as made:
        n1 = made.node(1)
        storage = made.cluster.storage
        for name in ("win", "data", "scratch"):
            storage.create_image(name)
        n1.hypervisor.virsh("pool-create-as", "nas", "dir", "--target", SHARED)
        n1.hypervisor.define("win", with_uefi(domain_xml("win", memory_mib=128)).replace("</devices>", disks))
        n1.hypervisor.virsh("start", "win")
        made.cared_for("win")
        assert n1.path(VARIABLES).stat().st_uid == QEMU_UID
        assert list(storage.directory.glob("*TRANSIENT*"))
        n1.hypervisor.virsh("destroy", "win")
        owners = [each.stat().st_uid for each in (storage.image("win"), storage.image("data"), n1.path(VARIABLES))]
        assert (owners, list(storage.directory.glob("*TRANSIENT*"))) == ([QEMU_UID, QEMU_UID, 0], [])


def test_the_hook_takes_the_first_of_two_values_as_libvirt_does():
    def with_two_values(cluster):
        with cluster.node(1).path(QEMU_CONF).open("ab") as file:
            file.write(b"dynamic_ownership = 1\n" + LINES)

    with vms(nodes=1, verdict=False, before=with_two_values) as made:
        n1 = made.node(1)
        made.start("web", n1)
        n1.cli("vm", "stop", "web", "--force")
        assert made.cluster.storage.image("web").stat().st_uid == QEMU_UID
        assert not [line for line in lines_of_check(n1) if "dynamic_ownership" in line]

        hook = n1.path(HOOK).read_text()
        n1.path(HOOK).write_text(hook.replace("libvirt_hook.calls", "libvirt_hook.owners"))
        assert [line for line in lines_of_check(n1) if line.endswith("`corolistener hooks install` [hook-missing]")]
        n1.cli("hooks", "install")
        assert n1.path(HOOK).read_text() == hook


def test_a_host_of_an_earlier_init_works_beside_hosts_with_the_default():
    """That host gives no image to QEMU's user, so the others must never leave one to root."""

    def as_earlier(cluster):
        with cluster.node(3).path(QEMU_CONF).open("ab") as file:
            file.write(LINES)

    with vms(before=as_earlier, timers={"token": 3000, "coefficient": 0}) as made:
        n1, n2, old = made.cluster.nodes
        made.start("web", n1)
        advised = [
            node
            for node in made.on
            if any("`corolistener hooks restore-libvirt` restores" in each for each in lines_of_check(node))
        ]
        assert advised == [old]
        for node in (old, n2):
            n1.cli("vm", "migrate", "web", "--to", node.name)
            made.runs_on("web", node)
        for node in (old, n2):
            n1.cli("vm", "stop", "web", "--force")
            n1.cli("vm", "start", "web", "--on", node.name)
            made.runs_on("web", node)
        n2.hypervisor.snapshot("web", "top", "--no-metadata")
        n1.cli("vm", "migrate", "web", "--to", "n1")
        n2.cli("maintenance", "n2", "on")
        n1.power_off()
        wait_for(lambda: "web" in old.hypervisor.running(), "it has failed over to the old host")
        assert not noted(old, "vm-failed", vm="web")


LUN, HOOK = "/dev/shm/lun", "/etc/libvirt/hooks/qemu.d/corolistener"


def about_disks(node: Node) -> str:
    return "\n".join(line for line in lines_of_check(node) if "QEMU's user " in line)


@pytest.mark.skipif(bool(disk.cannot()), reason=f"no shared disk here: {disk.cannot()}")
def test_a_vm_starts_from_a_block_device_that_udev_has_made_for_root(tmp_path: Path) -> None:
    with (
        disk.SharedDisk(tmp_path, faults=False) as lun,
        vms(nodes=1, verdict=False, vms={"manage": "tagged"}, hook=False) as made,
    ):
        n1 = made.node(1)
        n1.run(["sh", "-c", "echo dynamic_ownership = 0 >>/etc/libvirt/qemu.conf"])
        n1.hypervisor.restart()
        with lun.file.open("r+b") as file:
            file.write(guest.image())
        n1.run(["cp", "-a", lun.device(n1), LUN])  # a device node of its own
        n1.run(["chmod", "660", LUN])
        xml = domain_xml("web", LUN).replace("disk type='file'", "disk type='block'").replace("source file=", "source dev=")
        n1.hypervisor.define("web", xml)
        assert "Permission denied" in n1.hypervisor.ask("start", "web").stderr
        assert about_disks(n1).startswith(f"error    vms: {LUN}: web does not start here")

        made.install_hooks()
        earlier = n1.path(HOOK).read_text().replace("libvirt_hook.calls", "libvirt_hook.owners")
        n1.path(HOOK).write_text(earlier.replace("give_devices", "as_in_an_earlier_release"))
        assert about_disks(n1).endswith("`corolistener hooks install` [disk-unusable]")
        n1.cli("hooks", "install")
        assert about_disks(n1).startswith("ok")
        for _ in ("first start", "after a boot or a new activation"):
            n1.run(["chown", "0", LUN])
            n1.hypervisor.virsh("start", "web")
            n1.hypervisor.virsh("destroy", "web")

        n1.hypervisor.define("db", domain_xml("db", image := made.cluster.storage.create_image("db")))
        n1.run(["chown", "0", image])
        assert f"{image}: db does not start here" in about_disks(n1)
        assert "Permission denied" in n1.hypervisor.ask("start", "db").stderr, "the hook leaves shared files alone"
        n1.hypervisor.reserve(image)
        n1.hypervisor.virsh("start", "db")
