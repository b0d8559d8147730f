"""The cluster keeps what a user wrote, and starts no VM from older disks or memory (safety rule 15)."""

import json
import os
import re
import shutil
import signal
from typing import Any

import pytest

from lab import guest
from lab.hypervisor import DISK, domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, refused
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

CALM = {"token": 3000, "coefficient": 0}
PATIENT = {"restart_ms": 30_000, "watchdog_timeout_ms": 60_000}
LOCAL = "/var/lib/libvirt/web.img"
PER_INSTANCE = """<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
<graphics type='vnc' autoport='yes'/><video><model type='none'/></video>"""
"""Devices for which libvirt chooses a path or a port at each start."""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def shown(node: Node, name: str = "web") -> dict[str, Any]:
    found: dict[str, Any] = json.loads(node.cli("vm", "show", name, "--json", check=False).stdout or "{}")
    return found


def disks(node: Node, *options: str) -> list[str]:
    return [line.split()[1] for line in node.hypervisor.virsh("domblklist", "web", *options).splitlines() if line.strip()]


def copied(made: Vms, name: str) -> str:
    """Copy the first image of `web` within the shared storage, and return the path of the copy on the nodes."""
    shutil.copy(made.cluster.storage.image("web"), made.cluster.storage.image(name))
    return f"{SHARED}/{name}.img"


def await_text(node: Node, text: str, name: str = "web") -> None:
    """Wait until the definition that the ledger names is on this node's disk and contains `text`."""

    def there() -> bool:
        path = node.path(f"/var/lib/corolistener/definitions/vm-{name}/{shown(node, name).get('definition')}.xml")
        return path.exists() and text in path.read_text()

    wait_for(there, f"the ledger's definition of {name} has {text}")


def await_lost(observer: Node, lost: Node) -> None:
    lost.power_off()
    wait_for(lambda: observer.cli("fence", lost.name, check=False).returncode == 0, f"{lost.name} is proven off")


def test_an_edit_of_a_stopped_vm_is_kept_and_a_leftover_is_not() -> None:
    with vms(timers=CALM, fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.cli("vm", "stop", "web", "--force")
        n3.hypervisor.define("web", domain_xml("web", second := copied(made, "second"), memory_mib=32))
        n1.cli("vm", "start", "web")
        assert disks(n3) == [second]

        n3.hypervisor.snapshot("web", "top", "--no-metadata")
        overlay = disks(n3)[0]
        n1.cli("vm", "stop", "web", "--force")
        n3.hypervisor.virsh("setmaxmem", "web", "48M", "--config")  # libvirt sends no event for this
        await_text(n1, "49152")
        n1.cli("vm", "start", "web", "--on", "n2")
        assert (disks(n2), shown(n1)["memory_mib"]) == ([overlay], 48)

        n3.hypervisor.define("web", domain_xml("web"))  # n3 is not the VM's node
        n1.cli("vm", "stop", "web", "--force")
        n1.cli("vm", "start", "web", "--on", "n3")
        assert disks(n3) == [overlay]
        assert noted(n3, "vm-definition-replaced", vm="web")

        n1.cli("vm", "stop", "web", "--force")
        n3.hypervisor.virsh("domrename", "web", "www")
        await_text(n1, "<name>www</name>", "www")
        await_lost(n1, n3)
        n1.cli("vm", "start", "www", "--on", "n1")
        assert overlay in n1.hypervisor.virsh("domblklist", "www")


@pytest.mark.skipif(shutil.which("qemu-img") is None, reason="libvirt needs qemu-img (qemu-utils) for a stopped VM's snapshot")
def test_a_vm_starts_from_a_snapshot_that_was_taken_while_it_was_stopped() -> None:
    with vms(timers=CALM, fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.cli("vm", "stop", "web", "--force")
        n3.hypervisor.snapshot("web", "one", "--no-metadata")
        n1.cli("vm", "start", "web")
        assert disks(n3) == [f"{SHARED}/web.one"]

        n1.cli("vm", "stop", "web", "--force")
        n3.hypervisor.snapshot("web", "two")
        await_text(n1, "web.two")
        await_lost(n1, n3)
        n1.cli("vm", "start", "web", "--on", "n2")
        assert disks(n2) == [f"{SHARED}/web.two"]


def test_a_definition_survives_many_edits_and_the_loss_of_all_its_files() -> None:
    with vms(timers=CALM, fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        for day in (*range(12), 0):
            n3.hypervisor.virsh("desc", "web", "--config", f"day{day}.")
            await_text(n1, f"day{day}.")
        folders = [node.path("/var/lib/corolistener/definitions/vm-web") for node in made.on]
        for folder in folders:
            shutil.rmtree(folder)
        wait_for(lambda: all(any(folder.glob("*.xml")) for folder in folders), "the sweeps have noticed", 150)
        await_lost(n1, n3)
        made.runs_on("web", n1, n2)


def test_an_edit_while_the_daemon_is_down_is_kept() -> None:
    with vms(timers=CALM, fencing=PATIENT) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.pause_daemon()
        n3.hypervisor.virsh("destroy", "web")
        n3.hypervisor.define("web", domain_xml("web", second := copied(made, "second")))
        n3.kill_daemon()
        made.runs_on("web", n3)
        assert disks(n3) == [second]
        await_text(n1, second)


def test_a_vm_on_a_local_disk_never_starts_from_the_shared_copy_unless_forced() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.cli("vm", "stop", "web", "--force")
        shutil.copy(made.cluster.storage.image("web"), n3.path(LOCAL))
        n3.hypervisor.define("web", domain_xml("web", LOCAL))
        wait_for(lambda: LOCAL in shown(n1)["bound"], "the cluster knows the local disk")
        assert LOCAL in refused(n1, "vm", "start", "web", "--on", "n2")
        n1.cli("vm", "start", "web")
        wait_for(lambda: guest.counts(n3.path(LOCAL)).starts == 2, "it has booted from the local disk")
        os.kill(n3.hypervisor.processes()["web"], signal.SIGKILL)
        wait_for(lambda: guest.counts(n3.path(LOCAL)).starts == 3, "it was restarted from the local disk")
        assert LOCAL in n1.cli("plan", "--lose", "n3", check=False).stdout
        await_lost(n1, n3)
        wait_for(lambda: shown(n1)["why"] == "no-room", "it waits")
        assert "corolistener vm start --force web" in n1.cli("vm", "show", "web").stdout
        assert made.witness.starts("web") == 1
        n1.cli("vm", "start", "web", "--force", "--on", "n2")
        assert disks(n2) == [f"{SHARED}/web.img"]
        wait_for(lambda: n1.cli("plan", "--lose", "n2", check=False).stdout.count("1 of 1 VM"), "it is relocatable again")


def start_with_scsi(made: Vms, node: Node, disk: str = "") -> None:
    made.cluster.storage.create_image("web")
    node.hypervisor.define("web", domain_xml("web").replace("<controller", f"{disk}<controller type='scsi'/><controller", 1))
    node.hypervisor.virsh("start", "web")
    made.cared_for("web")


def scsi_disk(image: str) -> str:
    return DISK.format(image=image).replace("'hda' bus='ide'", "'sdb' bus='scsi'")


def attach(node: Node, image: str, scope: str = "--live") -> None:
    node.path("/tmp/data.xml").write_text(scsi_disk(image))
    node.hypervisor.virsh("attach-device", "web", "/tmp/data.xml", scope)


def test_a_vm_waits_if_its_definition_names_a_disk_that_it_has_replaced() -> None:
    with vms(nodes=1, timers=CALM) as made:
        n1 = made.node(1)
        made.cluster.storage.create_image("old")
        start_with_scsi(made, n1, scsi_disk(f"{SHARED}/old.img"))
        data = copied(made, "data")
        for image in (f"{SHARED}/old.img", data):
            n1.hypervisor.virsh("detach-disk", "web", "sdb", "--live")
            attach(n1, data)
            wait_for(lambda: "data.img" in shown(n1)["advice"], "the cluster knows the disk")
            os.kill(n1.hypervisor.processes()["web"], signal.SIGKILL)
            wait_for(lambda: shown(n1)["why"] == "disks", "it waits")
            assert "data.img" in refused(n1, "vm", "start", "web")
            if image == data:
                n1.hypervisor.define("web", n1.hypervisor.virsh("dumpxml", "web").replace("old.img", "data.img"))
            else:
                n1.cli("vm", "start", "web", "--force")
            made.runs_on("web", n1)
            assert image in disks(n1)
            wait_for(lambda: shown(n1)["state"] == "running" and not shown(n1)["advice"], "nothing is left to decide")


@pytest.mark.long
def test_a_local_disk_that_only_the_instance_has_prevents_a_migration_but_no_failover() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        start_with_scsi(made, n3)
        shutil.copy(made.cluster.storage.image("web"), n3.path(LOCAL))
        attach(n3, LOCAL)
        wait_for(lambda: LOCAL in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the cluster knows the disk")
        assert "vm relocate web" in refused(n1, "vm", "migrate", "web")
        await_lost(n1, n3)
        wait_for(lambda: n1.hypervisor.running() | n2.hypervisor.running() == {"web"}, "it fails over")


def test_saved_memory_is_neither_dropped_in_silence_nor_used_late() -> None:
    with vms(timers=CALM) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        wait_for(lambda: 'generation="1"' in n3.hypervisor.virsh("dumpxml", "web"), "it has its label")
        n3.hypervisor.virsh("managedsave", "web")
        wait_for(lambda: "saved memory" in shown(n1)["advice"], "the cluster knows the saved memory")
        await_lost(n1, n3)
        assert "--force" in refused(n1, "vm", "start", "web")
        assert "--force" in refused(n1, "vm", "start", "web", "--on", "n1")
        n1.cli("vm", "start", "web", "--force", "--on", "n1")
        n3.power_on()
        n3.start_all(pull=False)
        wait_for(lambda: noted(n3, "vm-memory-discarded", vm="web"), "the outdated memory is removed")
        assert not n3.path("/var/lib/libvirt/qemu/save/web.save").exists()


def test_a_transient_vm_migrates_and_fails_over() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        for name in ("web", "db"):
            made.cluster.storage.create_image(name)
            n3.path("/tmp/vm.xml").write_text(domain_xml(name).replace("<controller", f"{PER_INSTANCE}<controller", 1))
            n3.hypervisor.virsh("create", "/tmp/vm.xml")
        made.cared_for("web", "db")
        n1.cli("vm", "migrate", "db", "--to", "n2", timeout=300)
        assert "corocopy" not in n2.hypervisor.virsh("dumpxml", "db", "--inactive")
        n3.hypervisor.snapshot("web", "top", "--no-metadata")
        await_text(n1, overlay := disks(n3)[0])
        n3.power_off()
        assert disks(made.runs_on("web", n1, n2)) == [overlay]


def test_an_edit_for_the_next_start_survives_a_migration() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        wait_for(lambda: 'generation="1"' in n3.hypervisor.virsh("dumpxml", "web"), "it has its label")
        n3.hypervisor.define("web", domain_xml("web", second := copied(made, "second")))
        n1.cli("vm", "migrate", "web", "--to", "n2", timeout=300)
        assert (disks(n2), disks(n2, "--inactive")) == ([f"{SHARED}/web.img"], [second])
        n1.cli("vm", "stop", "web")
        n1.cli("vm", "start", "web")
        assert disks(n2) == [second]


def test_the_memory_of_an_unmanaged_vm_counts() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        n1.path(LOCAL).write_bytes(guest.image())
        n1.hypervisor.define("local", domain_xml("local", LOCAL, memory_mib=64))
        n1.hypervisor.virsh("start", "local")
        made.start("small", n2)
        made.start("web", n3)
        free = [each["free_mib"] for each in json.loads(n2.cli("vm", "list", "--json").stdout)["nodes"]]
        assert free[1] - free[0] == 64 - 16
        n3.power_off()
        made.runs_on("web", n2)


def test_a_vm_starts_although_the_port_of_its_console_is_in_use() -> None:
    console = "<graphics type='vnc' port='5901' autoport='no'/><video><model type='none'/></video><controller"
    with vms(timers=CALM) as made:
        n1, n2, _ = made.cluster.nodes
        for name, node in (("web", n1), ("db", n2)):
            made.cluster.storage.create_image(name)
            node.hypervisor.define(name, domain_xml(name).replace("<controller", console, 1))
            node.hypervisor.virsh("start", name)
        made.cared_for("web", "db")
        n1.cli("vm", "stop", "web", "--force")
        n1.cli("vm", "start", "web", "--on", "n2")
        assert noted(n2, "vm-console-moved", vm="web")
        assert "port='5901'" in n2.hypervisor.virsh("dumpxml", "web", "--inactive")

        n1.cli("vm", "stop", "web", "--force")
        n1.cli("vm", "start", "web", "--on", "n1")
        n1.cli("vm", "migrate", "web", "--to", "n2")
        assert "autoport='yes'" in n2.hypervisor.virsh("dumpxml", "web")
        assert "port='5901'" in n2.hypervisor.virsh("dumpxml", "web", "--inactive")


def test_a_migration_replaces_a_former_name_and_knows_a_transient_disk() -> None:
    with vms(timers=CALM) as made:
        n1, n2, _ = made.cluster.nodes
        made.start("web", n1)
        n2.hypervisor.define("old", domain_xml("web").replace("<name>web<", "<name>old<"))
        n1.cli("vm", "migrate", "web", "--to", "n2")
        assert n2.hypervisor.states() == {"web": "running"}

        made.cluster.storage.create_image("kiosk")
        n1.hypervisor.define("kiosk", domain_xml("kiosk").replace("</disk>", "<transient/></disk>"))
        n1.hypervisor.virsh("start", "kiosk")
        made.cared_for("kiosk")
        assert "its transient disk" in n1.cli("drain", "n1", "--dry-run", check=False).stdout


def listens(node: Node, name: str, *options: str) -> str:
    (found,) = re.findall("<listen type='address' address='([^']+)'", node.hypervisor.virsh("dumpxml", name, *options))
    return str(found)


def test_a_console_follows_its_vm_and_the_definition_stays() -> None:
    """The console of `web` is in the ring's network. That of `db` is in a network that only n1 has."""
    devices = f"""<graphics type='vnc' autoport='yes' listen='ADDRESS'/><video><model type='none'/></video>
    <disk type='file' device='cdrom'><source file='{LOCAL}'/><target dev='hdc'/></disk><controller"""
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        n1.run(["ip", "address", "add", "198.51.100.1/24", "dev", "vmbr0"])
        n1.path(LOCAL).write_bytes(bytes(4096))
        written = {"web": n1.address, "db": "198.51.100.1"}
        for name, address in written.items():
            made.cluster.storage.create_image(name)
            n1.hypervisor.define(name, domain_xml(name).replace("<controller", devices.replace("ADDRESS", address), 1))
            n1.hypervisor.virsh("start", name)
        made.cared_for(*written)
        planned = n3.cli("plan", "--lose", "n1").stdout
        assert re.search(f"web: its console would listen on another address, unless n. has {n1.address} too", planned)
        assert re.search(f"db: its drive would be empty, unless n. has {LOCAL} too", planned)

        for name in written:
            n1.cli("vm", "migrate", name, "--to", "n2")
        assert (listens(n2, "web"), listens(n2, "db")) == (n2.address, "127.0.0.1")
        assert {name: listens(n2, name, "--inactive") for name in written} == written

        n1.cli("maintenance", "n1", "on")
        n2.power_off()
        for name in written:
            made.runs_on(name, n3)
        assert (listens(n3, "web"), listens(n3, "db")) == (n3.address, "127.0.0.1")
        assert {name: listens(n3, name, "--inactive") for name in written} == written
        assert noted(n3, "vm-console-moved", vm="web")
