"""A VM is judged by what it has open: a share that was mounted again, a replaced device, failed requests, a lost port."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import disk, guest
from lab.disk import Manner, SharedDisk
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, status
from lab.vm_stories import Vms, vms
from lab.vms.test_storage import LIMIT, NAS, TIMERS, failed, mount, runs, start
from lab.waiting import stays, wait_for

LUN, BRIDGE = "/run/lun", "br-guests"
CARD = f"<interface type='bridge'><source bridge='{BRIDGE}'/><model type='e1000'/><rom enabled='no'/></interface>"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")


def devices(node: Node) -> list[tuple[str, str, bool]]:
    return [(each["device"], each["why"], each["restarts"]) for each in status(node)["health"]["devices"]]


def restarts(node: Node) -> bool:
    return any(certain for _, _, certain in devices(node))


def serve(node: Node, unit: str) -> None:
    """Mount a share whose client is this unit, and that has the image of web."""
    node.start(unit, ["bash", "-c", f"exec {disk.PYTHON} -I {disk.SERVER} {SHARED}/web.img {NAS} < <(sleep infinity)"])
    wait_for(lambda: node.run(["test", "-e", f"{NAS}/web.img"], check=False).returncode == 0, "it is mounted")


@contextlib.contextmanager
def web_on_a_client(cache: str) -> Iterator[Vms]:
    """Provide three nodes. The VM web runs on n3, whose client of the share is the unit `nas`."""
    with vms(verdict=False, timers=TIMERS, vms={"shared_storage": [NAS, SHARED], **LIMIT}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.witness.stop()  # it would hang on the image too
        made.cluster.storage.create_image("web")
        mount(n1, n2)
        n3.run(["mkdir", NAS])
        serve(n3, "nas")
        start(made, n3, domain_xml("web", f"{NAS}/web.img").replace("type='raw'", f"type='raw' cache='{cache}'"))
        wait_for(lambda: made.cluster.storage.counts("web").count > 5, "the guest writes")
        yield made


@pytest.mark.parametrize("cache", ["none", pytest.param("writeback", marks=pytest.mark.long)])
def test_a_vm_with_the_file_of_a_dead_mount_is_restarted_although_the_daemon_was_away(cache: str) -> None:
    with web_on_a_client(cache) as made:
        n1, n2, n3 = made.cluster.nodes
        n3.hypervisor.virsh("suspend", "web")  # no request of the guest fails
        n3.send("nas", signal.SIGKILL)
        n3.run(["umount", "--lazy", NAS])
        serve(n3, "again")
        n3.kill_daemon()
        wait_for(lambda: restarts(n2), "another node knows")
        assert not failed(n2), "the share works"
        text = "disk hda of web on n3 has FAILED: the VM has a stale file open (Transport endpoint is not connected)"
        assert text in n2.cli("status").stdout
        assert text in n1.cli("check", check=False).stdout
        assert "disk hda of web has failed on n3" in n1.cli("vm", "list").stdout
        n1.cli("vm", "start", "web", "--no-wait")
        wait_for(lambda: made.cluster.storage.counts("web").starts == 2, "it has booted again", 150)
        assert not noted(n1, "vm-moves", live=True)
        wait_for(lambda: not devices(n2), "the failure has ended with the instance")
        assert "failure of the disk hda of web on n3" in n2.cli("incident", "list", check=False).stdout


def test_a_former_mount_hangs_so_the_node_is_emptied_and_fenced() -> None:
    with web_on_a_client("none") as made:
        n1, n2, n3 = made.cluster.nodes
        counts = made.cluster.storage.counts
        made.cluster.storage.create_image("healthy")
        n3.hypervisor.define("healthy")
        n3.hypervisor.virsh("start", "healthy")
        made.cared_for("healthy")
        n3.send("nas", signal.SIGSTOP)
        n3.run(["umount", "--lazy", "--no-canonicalize", NAS])
        serve(n3, "again")
        wait_for(lambda: restarts(n2) and not failed(n2), "only the VM has the failure")
        assert "which hangs" in n2.cli("vm", "show", "web").stdout
        wait_for(lambda: counts("web").starts == 2, "it has booted on another node", 300)
        assert not n3.on
        assert counts("healthy").starts == 1
        assert runs(n1, "healthy") or runs(n2, "healthy")


def test_a_file_that_still_works_costs_no_guest_its_memory() -> None:
    with web_on_a_client("none") as made:
        n1, _, n3 = made.cluster.nodes
        n3.run(["umount", "--lazy", NAS])
        mount(n3)
        wait_for(lambda: devices(n1), "it is shown")
        assert devices(n1) == [("disk hda of web", f"{NAS}/web.img was replaced; the VM uses the former one", False)]
        stays(lambda: not noted(n1, "vm-moves"), "it stays", 25)
        assert made.cluster.storage.counts("web").starts == 1


def test_failed_writes_are_only_shown_but_a_replaced_device_restarts_the_vm(tmp_path: Path) -> None:
    with SharedDisk(tmp_path) as shared, vms(verdict=False, timers=TIMERS, vms={"shared_storage": [LUN], **LIMIT}) as made:
        n1, n2, n3 = nodes = made.cluster.nodes
        with shared.file.open("r+b") as file:
            file.write(guest.image())
        for node in nodes:
            node.run(["sh", "-c", f"cp -a {shared.device(node)} {LUN} && chmod 666 {LUN}"])
        xml = domain_xml("web", LUN).replace("disk type='file'", "disk type='block'").replace("source file=", "source dev=")
        start(made, n3, xml.replace("type='raw'", "type='raw' cache='none'"))
        shared.set(Manner.LATE, n3)
        wait_for(lambda: devices(n2) == [("disk hda of web", "I/O error: requests of the guest fail", False)], "it is shown")
        stays(lambda: not noted(n1, "vm-moves"), "it stays", 25)
        shared.set(Manner.WORKS, n3)
        wait_for(lambda: not devices(n2), "it has written again", 120)
        n3.run(["sh", "-c", f"cp -a {shared.device(n2)} {LUN}.new && chmod 666 {LUN}.new && mv {LUN}.new {LUN}"])
        shared.set(Manner.FAILS, n3)
        wait_for(lambda: restarts(n2), "the failure is certain")
        wait_for(lambda: runs(n1, "web") or runs(n2, "web"), "it runs elsewhere", 200)
        assert not runs(n3, "web")


def test_a_port_is_put_back_into_a_bridge_that_was_made_anew_and_may_vanish_in_a_stop() -> None:
    with vms(timers=TIMERS) as made:
        n1, _, n3 = made.cluster.nodes
        n3.run(["ip", "link", "add", BRIDGE, "type", "bridge"])
        made.cluster.storage.create_image("web")
        start(made, n3, domain_xml("web").replace("<controller", f"{CARD}<controller", 1))
        n3.run(["ip", "link", "del", BRIDGE])
        wait_for(lambda: devices(n1) == [("port vnet0 of web", f"its bridge {BRIDGE} no longer exists", False)], "it is shown")
        assert "port vnet0 of web has failed on n3" in n1.cli("vm", "show", "web").stdout
        n3.run(["ip", "link", "add", BRIDGE, "type", "bridge"])
        wait_for(lambda: not devices(n1), "it is mended")
        assert f"master {BRIDGE}" in n3.run(["ip", "link", "show", "vnet0"]).stdout
        assert noted(n3, "vm-port-reattached", vm="web", port="vnet0")
        assert made.witness.starts("web") == 1
        slow = n3.path("/etc/libvirt/hooks/qemu.d/slow")  # libvirt reports the end long after the port has vanished
        slow.parent.mkdir(parents=True, exist_ok=True)
        slow.write_text('#!/bin/sh\n[ "$2" != stopped ] || sleep 8\n')
        slow.chmod(0o755)
        n3.send("libvirtd", signal.SIGHUP)
        said = n1.cli("vm", "stop", "web").stdout
        assert len(noted(n3, "storage-failed")) == 1, said
        assert "doubt" not in said


SLOW = """
import os, stat, sys, time, fusepy
class Slow(fusepy.Operations):
    use_ns = True
    def getattr(self, path, fh=None):
        size = os.path.getsize(sys.argv[1] + path)
        return {"st_mode": (stat.S_IFDIR if path == "/" else stat.S_IFREG) | 0o777, "st_nlink": 1, "st_size": size}
    def open(self, path, flags):
        return os.open(sys.argv[1] + path, os.O_RDWR)
    def read(self, path, size, offset, fh):
        if b"guest=" in open(f"/proc/{fusepy.fuse_get_context()[2]}/cmdline", "rb").read():
            time.sleep(float(open("/run/delay").read()))
        return os.pread(fh, size, offset)
    def write(self, path, data, offset, fh):
        return os.pwrite(fh, data, offset)
fusepy.FUSE(Slow(), sys.argv[2], foreground=True, direct_io=True, allow_other=True)
"""
"""A share on which each read of a QEMU takes the time in /run/delay."""
DATA = "<disk type='file'><driver name='qemu' type='qcow2'/><source file='%s/data.img'/><target dev='vdb'/></disk>"


@contextlib.contextmanager
def slowly_started(delay_s: int) -> Iterator[tuple[Vms, Node]]:
    """Provide a cluster that has begun to start web on n3. QEMU reads the header of a qcow2 image in several requests."""
    with vms(verdict=False, timers=TIMERS, vms={"shared_storage": [NAS, SHARED]}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.witness.stop()
        made.cluster.storage.create_image("web")
        n1.run(["qemu-img", "create", "-f", "qcow2", f"{SHARED}/data.img", "1M"])
        mount(n1, n2)
        n3.path("/run/delay").write_text("0")
        n3.run(["mkdir", NAS])
        n3.start("nas", [disk.PYTHON, "-I", "-c", SLOW, SHARED, NAS])
        wait_for(lambda: n3.run(["test", "-e", f"{NAS}/data.img"], check=False).returncode == 0, "it is mounted")
        start(made, n3, domain_xml("web").replace("<controller", f"{DATA % NAS}<controller", 1))
        wait_for(lambda: made.cluster.storage.counts("web").starts == 1, "the guest has booted")
        n1.cli("vm", "stop", "web", "--force")
        n3.path("/run/delay").write_text(str(delay_s))
        n1.cli("vm", "start", "web", "--on", "n3", "--no-wait")
        yield made, n3


def test_a_slow_start_goes_on_while_it_makes_progress() -> None:
    """Of QEMU's five reads, only the third is large enough to count as progress. It must end within STILL_S."""
    with slowly_started(28) as (made, n3):
        wait_for(lambda: noted(n3, "vm-start-slow", vm="web"), "its time is over", 120)
        stays(lambda: not noted(n3, "vm-started") and not noted(n3, "vm-failed"), "it goes on", 55)
        n3.path("/run/delay").write_text("0")
        wait_for(lambda: made.cluster.storage.counts("web").starts == 2, "the guest has booted", 120)
        assert not noted(n3, "vm-failed")
        assert not noted(n3, "hypervisor-away")


def test_a_start_without_progress_ends() -> None:
    with slowly_started(150) as (_, n3):
        (line,) = wait_for(lambda: noted(n3, "vm-failed", vm="web", operation="start"), "it has ended", 140)
        assert "no end within" in line
        n3.path("/run/delay").write_text("0")
