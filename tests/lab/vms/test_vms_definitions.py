"""The cluster keeps what a user wrote, and starts no VM from older disks or memory (safety rule 15)."""

import contextlib
import os
import re
import shutil
import signal
from collections.abc import Iterator

from lab import guest
from lab.hypervisor import DISK, domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import assert_refused, noted
from lab.vm_stories import Vms
from lab.vms.common import CALM, fetch_vms, holder, restart_daemon, start_defined, vm_record, with_devices
from lab.vms.migrations import await_label
from lab.waiting import wait_for

CLUSTER = {"timers": CALM, "fencing": {"restart_ms": 30_000, "watchdog_timeout_ms": 60_000}}
LOCAL = "/var/lib/libvirt"
PER_INSTANCE = """<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
<graphics type='vnc' autoport='yes'/><video><model type='none'/></video>"""
"""Devices for which libvirt chooses a path or a port at each start."""
ODD_NAMES = {"blank": "Büro 2 (O'Brien)", "long": "仮想機械" * 9}
"""By the names of their images and monitors."""


def disks(node: Node, name: str, *options: str) -> list[str]:
    return [line.split()[1] for line in node.hypervisor.virsh("domblklist", name, *options).splitlines() if line.strip()]


def await_text(node: Node, name: str, text: str) -> None:
    """Wait until the definition that the ledger names is on this node's disk and contains `text`."""

    def there() -> bool:
        path = node.path(f"/var/lib/corolistener/definitions/vm-{name}/{vm_record(node, name).get('definition')}.xml")
        return path.exists() and text in path.read_text()

    wait_for(there, f"the ledger's definition of {name} has {text}", every=0.1)


def with_scsi(name: str, disk: str = "") -> str:
    return with_devices(name, f"{disk}<controller type='scsi'/>")


def scsi_disk(image: str) -> str:
    return DISK.format(image=image).replace("'hda' bus='ide'", "'sdb' bus='scsi'")


def attach_live(node: Node, name: str, image: str) -> None:
    node.path("/tmp/data.xml").write_text(scsi_disk(image))
    node.hypervisor.virsh("attach-device", name, "/tmp/data.xml", "--live")


def listens(node: Node, name: str, *options: str) -> str:
    (found,) = re.findall("<listen type='address' address='([^']+)'", node.hypervisor.virsh("dumpxml", name, *options))
    return str(found)


def test_an_edit_of_a_stopped_vm_is_kept_and_a_leftover_is_not(made: Vms) -> None:
    n1, n2, n3 = made.on
    made.start("web", n3)
    second = made.cluster.storage.create_image("second")
    n3.pause_daemon()
    n3.hypervisor.virsh("destroy", "web")
    n3.hypervisor.define("web", domain_xml("web", second, memory_mib=32))
    restart_daemon(made, n3)
    made.runs_on("web", n3)
    assert disks(n3, "web") == [second]
    await_text(n1, "web", second)

    n1.cli("vm", "stop", "web", "--force")
    n3.hypervisor.snapshot("web", "one", "--no-metadata")
    n1.cli("vm", "start", "web")
    assert disks(n3, "web") == [f"{SHARED}/web.one"]

    overlay = f"{SHARED}/web.two"
    n1.cli("vm", "stop", "web", "--force")
    n3.hypervisor.snapshot("web", "two", "--no-metadata")
    await_text(n1, "web", overlay)
    n3.hypervisor.virsh("setmaxmem", "web", "48M", "--config")  # libvirt sends no event for this
    await_text(n1, "web", "49152")
    n1.cli("vm", "start", "web", "--on", "n2")
    assert disks(n2, "web") == [overlay]
    assert vm_record(n1, "web")["memory_mib"] == 48

    n3.hypervisor.define("web", domain_xml("web"))  # n3 is not the VM's node
    n1.cli("vm", "stop", "web", "--force")
    n1.cli("vm", "start", "web", "--on", "n3")
    assert disks(n3, "web") == [overlay]
    assert noted(n3, "vm-definition-replaced", vm="web")

    n1.cli("vm", "stop", "web", "--force")
    n3.hypervisor.virsh("domrename", "web", "www")
    await_text(n1, "www", "<name>www</name>")
    n1.cli("vm", "start", "www", "--on", "n1")
    assert disks(n1, "www") == [overlay]


def test_a_vm_waits_if_its_definition_names_a_disk_that_it_has_replaced(made: Vms) -> None:
    n1 = made.node(1)
    old = made.cluster.storage.create_image("old")
    data = made.cluster.storage.create_image("data")
    start_defined(made, n1, "db", with_scsi("db", scsi_disk(old)))
    for image in (old, data):
        n1.hypervisor.virsh("detach-disk", "db", "sdb", "--live")
        attach_live(n1, "db", data)
        wait_for(lambda: "data.img" in vm_record(n1, "db")["advice"], "the cluster knows the disk")
        os.kill(n1.hypervisor.processes()["db"], signal.SIGKILL)
        wait_for(lambda: vm_record(n1, "db")["why"] == "disks", "it waits")
        assert "data.img" in assert_refused(n1, "vm", "start", "db")
        if image == data:
            n1.hypervisor.define("db", n1.hypervisor.virsh("dumpxml", "db").replace("old.img", "data.img"))
        else:
            n1.cli("vm", "start", "db", "--force")
        made.runs_on("db", n1)
        assert image in disks(n1, "db")
        wait_for(
            lambda: vm_record(n1, "db")["state"] == "running" and not vm_record(n1, "db")["advice"], "nothing is left to decide"
        )


def test_a_migration_keeps_an_edit_and_passes_a_former_name_and_a_port_in_use(made: Vms) -> None:
    n1, n2, _ = made.on
    console = "<graphics type='vnc' port='5901' autoport='no'/><video><model type='none'/></video>"
    start_defined(made, n1, "app", with_devices("app", console))
    start_defined(made, n2, "kiosk", with_devices("kiosk", console).replace("</disk>", "<transient/></disk>"))
    assert "its transient disk" in n1.cli("drain", "n2", "--dry-run", check=False).stdout
    await_label(n1, "app")
    following = made.cluster.storage.create_image("following")
    n1.hypervisor.define("app", with_devices("app", console).replace(f"{SHARED}/app.img", following))
    n2.hypervisor.define("former", domain_xml("app").replace("<name>app<", "<name>former<"))

    n1.cli("vm", "migrate", "app", "--to", "n2")
    assert n2.hypervisor.states() == {"app": "running", "kiosk": "running"}
    assert disks(n2, "app") == [f"{SHARED}/app.img"]
    assert disks(n2, "app", "--inactive") == [following]
    assert "autoport='yes'" in n2.hypervisor.virsh("dumpxml", "app")
    assert "port='5901'" in n2.hypervisor.virsh("dumpxml", "app", "--inactive")

    moves = len(noted(n2, "vm-console-moved", vm="app"))
    n1.cli("vm", "stop", "app", "--force")
    n1.cli("vm", "start", "app")
    assert disks(n2, "app") == [following]
    assert len(noted(n2, "vm-console-moved", vm="app")) > moves
    assert "port='5901'" in n2.hypervisor.virsh("dumpxml", "app", "--inactive")


def test_the_memory_of_an_unmanaged_vm_counts(made: Vms) -> None:
    n1, n2, _ = made.on
    image = f"{LOCAL}/unmanaged.img"
    n1.path(image).write_bytes(guest.image())
    n1.hypervisor.define("unmanaged", domain_xml("unmanaged", image, memory_mib=64))
    n1.hypervisor.virsh("start", "unmanaged")

    def difference_mib() -> int:
        first, second, _ = fetch_vms(n2)["nodes"]
        return second["free_mib"] - first["free_mib"]

    wait_for(lambda: difference_mib() == 64, "n1 has less free memory")


# -- VMs on n3, before and after its loss


@contextlib.contextmanager
def a_local_disk(made: Vms) -> Iterator[None]:
    """The VM never starts from its older copy on the share, unless it is forced."""
    n1, n2, n3 = made.on
    image = f"{LOCAL}/local.img"
    made.start("local", n3)
    n1.cli("vm", "stop", "local", "--force")
    shutil.copy(made.cluster.storage.image("local"), n3.path(image))
    n3.hypervisor.define("local", domain_xml("local", image))
    wait_for(lambda: image in vm_record(n1, "local")["bound"], "the cluster knows the local disk")
    assert image in assert_refused(n1, "vm", "start", "local", "--on", "n2")
    n1.cli("vm", "start", "local")
    wait_for(lambda: guest.counts(n3.path(image)).starts == 2, "it has booted from the local disk")
    os.kill(n3.hypervisor.processes()["local"], signal.SIGKILL)
    wait_for(lambda: guest.counts(n3.path(image)).starts == 3, "it was restarted from the local disk")
    yield
    wait_for(lambda: vm_record(n1, "local")["why"] == "no-room", "it waits")
    assert "corolistener vm start --force local" in n1.cli("vm", "show", "local").stdout
    assert made.witness.starts("local") == 1
    n1.cli("vm", "start", "local", "--force", "--on", "n2")
    assert disks(n2, "local") == [f"{SHARED}/local.img"]
    wait_for(lambda: not vm_record(n1, "local")["bound"], "it can fail over again")


@contextlib.contextmanager
def a_local_disk_that_only_the_instance_has(made: Vms) -> Iterator[None]:
    """It prevents a migration, but no failover."""
    n1, n2, n3 = made.on
    image = f"{LOCAL}/plugged.img"
    start_defined(made, n3, "plugged", with_scsi("plugged"))
    n3.path(image).write_bytes(guest.image())
    attach_live(n3, "plugged", image)
    wait_for(lambda: image in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the cluster knows the disk")
    assert "vm relocate plugged" in assert_refused(n1, "vm", "migrate", "plugged")
    yield
    made.runs_on("plugged", n1, n2)


@contextlib.contextmanager
def saved_memory(made: Vms) -> Iterator[None]:
    """It is neither dropped in silence nor used late. n3 returns at the end."""
    n1, _, n3 = made.on
    made.start("saved", n3)
    await_label(n3, "saved")
    n3.hypervisor.virsh("managedsave", "saved")
    wait_for(lambda: "saved memory" in vm_record(n1, "saved")["advice"], "the cluster knows the saved memory")
    yield
    assert "--force" in assert_refused(n1, "vm", "start", "saved")
    assert "--force" in assert_refused(n1, "vm", "start", "saved", "--on", "n1")
    n1.cli("vm", "start", "saved", "--force", "--on", "n1")
    made.power.switch_on(n3)
    wait_for(lambda: noted(n3, "vm-memory-discarded", vm="saved"), "the outdated memory is removed")
    assert not n3.path("/var/lib/libvirt/qemu/save/saved.save").exists()


@contextlib.contextmanager
def transient_vms(made: Vms) -> Iterator[None]:
    """One migrates, and the other fails over with its newest disk."""
    n1, n2, n3 = made.on
    for name in ("leaves", "stays"):
        made.cluster.storage.create_image(name)
        n3.path("/tmp/vm.xml").write_text(with_devices(name, PER_INSTANCE))
        n3.hypervisor.virsh("create", "/tmp/vm.xml")
    made.cared_for("leaves", "stays")
    n1.cli("vm", "migrate", "leaves", "--to", "n2")
    assert "corocopy" not in n2.hypervisor.virsh("dumpxml", "leaves", "--inactive")
    n3.hypervisor.snapshot("stays", "top", "--no-metadata")
    await_text(n1, "stays", "stays.top")
    yield
    assert disks(made.runs_on("stays", n1, n2), "stays") == [f"{SHARED}/stays.top"]


@contextlib.contextmanager
def odd_names_and_consoles(made: Vms) -> Iterator[None]:
    """The console of `blank` is in the ring's network. That of `long` is in a network that only n1 has."""
    n1, n2, n3 = made.on
    medium = f"{LOCAL}/medium.iso"
    n1.ip("address add 198.51.100.1/24 dev vmbr0")
    n1.path(medium).write_bytes(bytes(4096))
    written = {"blank": n1.address, "long": "198.51.100.1"}

    def define_on_n1(word: str) -> None:
        devices = f"""<graphics type='vnc' autoport='yes' listen='{written[word]}'/><video><model type='none'/></video>
        <disk type='file' device='cdrom'><source file='{medium}'/><target dev='hdc'/></disk>"""
        n1.hypervisor.define(word, with_devices(word, devices).replace(f"<name>{word}<", f"<name>{ODD_NAMES[word]}<"))

    def assert_consoles_on(node: Node) -> None:
        assert listens(node, ODD_NAMES["blank"]) == node.address
        assert listens(node, ODD_NAMES["long"]) == "127.0.0.1"
        assert {word: listens(node, name, "--inactive") for word, name in ODD_NAMES.items()} == written

    for word, name in ODD_NAMES.items():
        made.cluster.storage.create_image(word)
        define_on_n1(word)
        n1.hypervisor.virsh("start", name)
    for name in ODD_NAMES.values():
        holder(made, name)
    planned = n3.cli("plan", "--lose", "n1").stdout
    assert "its console would listen on another address" in planned
    assert "its drive would be empty" in planned
    n1.cli("vm", "set", *ODD_NAMES.values(), "--prefer", "n2=100")
    for word, name in ODD_NAMES.items():
        n1.cli("vm", "migrate", name, "--to", "n3")
        define_on_n1(word)
        assert f"corolistener: {name} does not start here" in n1.hypervisor.ask("start", name).stderr
        assert f'vm="{name}"' in n1.log_text()
    assert_consoles_on(n3)
    yield
    for name in ODD_NAMES.values():
        assert holder(made, name) is n2
    assert_consoles_on(n2)


def test_vms_of_every_kind_lose_their_host(made: Vms) -> None:
    n1, _, n3 = made.on
    kinds = (saved_memory, odd_names_and_consoles, a_local_disk, a_local_disk_that_only_the_instance_has, transient_vms)
    with contextlib.ExitStack() as stack:
        for kind in kinds:
            stack.enter_context(kind(made))
        n3.power_off()
        wait_for(lambda: noted(n1, "proven", node=3), "n3 is proven off")
