"""A VM is judged by what it has open: a share that was mounted again, a replaced device, failed requests, a lost port."""

import contextlib
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import disk, guest
from lab.cluster import Cluster
from lab.disk import Manner, SharedDisk
from lab.hypervisor import domain_xml
from lab.machine import CHECKOUT, SHARED
from lab.node import Node, daemon_argv
from lab.stories import noted, status
from lab.vm_stories import Vms, vms
from lab.vms.common import CALM, await_mature_daemon, restart_daemon, start_defined, with_devices
from lab.vms.test_storage import LIMIT, NAS, failed, mount
from lab.waiting import wait_for

LUN, BRIDGE = "/run/lun", "br-guests"
CARD = f"<interface type='bridge'><source bridge='{BRIDGE}'/><model type='e1000'/><rom enabled='no'/></interface>"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")


def failure_of(node: Node, device: str) -> dict:
    """Return what the node knows about a device that has failed, or {}."""
    return next((each for each in status(node)["health"]["devices"] if each["device"] == device), {})


def await_failure(node: Node, device: str, restarts: bool) -> str:
    """Wait until the node knows that the device has failed, and whether its VM will be restarted. Return the reason."""
    wait_for(lambda: failure_of(node, device).get("restarts") is restarts, f"{device} has failed", every=0.2)
    return failure_of(node, device)["why"]


def serve(node: Node, unit: str) -> None:
    """Mount a share whose client is this unit, and that has the image of web."""
    node.start(unit, ["bash", "-c", f"exec {disk.PYTHON} -I {disk.SERVER} {SHARED}/web.img {NAS} < <(sleep infinity)"])
    wait_for(lambda: node.run(["test", "-e", f"{NAS}/web.img"], check=False).returncode == 0, "it is mounted")


@contextlib.contextmanager
def the_file_of_a_dead_mount(made: Vms) -> Iterator[None]:
    """The VM is restarted, although the share works again and the daemon was away."""
    n1, n2, n3 = made.on
    xml = domain_xml("web", f"{NAS}/web.img").replace("type='raw'", "type='raw' cache='none'")
    n3.hypervisor.define("web", xml)
    n3.hypervisor.virsh("start", "web")
    made.cared_for("web")
    wait_for(lambda: made.cluster.storage.counts("web").count > 5, "the guest writes")
    await_mature_daemon(n3)
    n3.hypervisor.virsh("suspend", "web")  # no request of the guest fails
    wait_for(lambda: 'suspended="user"' in n3.hypervisor.virsh("dumpxml", "web"), "the label has the pause")
    n3.send("nas", signal.SIGKILL)
    n3.run(["umount", "--lazy", NAS])
    serve(n3, "again")
    restart_daemon(made, n3)
    why = await_failure(n2, "disk hda of web", restarts=True)
    assert "Transport endpoint is not connected" in why
    assert not failed(n2), "the share works"
    assert why in n2.cli("status").stdout
    assert why in n1.cli("check", check=False).stdout
    n1.cli("vm", "start", "web", "--no-wait")
    yield
    wait_for(lambda: made.cluster.storage.counts("web").starts == 2, "it has booted again", 150)
    assert not noted(n1, "vm-moves", vm="web", live=True)
    wait_for(lambda: not failure_of(n2, "disk hda of web"), "the failure has ended with the instance", every=0.2)
    assert "failure of the disk hda of web on n3" in n2.cli("incident", "list", check=False).stdout


@contextlib.contextmanager
def failed_writes(made: Vms, shared: SharedDisk) -> Iterator[None]:
    """They are only shown. If the device was replaced too, the VM will be restarted."""
    n1, n2, n3 = made.on
    xml = domain_xml("db", LUN).replace("disk type='file'", "disk type='block'").replace("source file=", "source dev=")
    n3.hypervisor.define("db", xml.replace("type='raw'", "type='raw' cache='none'"))
    n3.hypervisor.virsh("start", "db")
    made.cared_for("db")
    shared.set(Manner.LATE, n3)
    assert "requests of the guest fail" in await_failure(n2, "disk hda of db", restarts=False)
    shared.set(Manner.WORKS, n3)
    yield
    wait_for(lambda: not failure_of(n2, "disk hda of db"), "it has written again", 120, 0.2)
    assert not noted(n1, "vm-moves", vm="db")

    n3.run(["sh", "-c", f"cp -a {shared.device(n2)} {LUN}.new && chmod 666 {LUN}.new && mv {LUN}.new {LUN}"])
    shared.set(Manner.FAILS, n3)
    await_failure(n2, "disk hda of db", restarts=True)


def remake_bridge_and_stop(made: Vms) -> None:
    """The port is put back into the new bridge, and may vanish in a stop."""
    n1, _, n3 = made.on
    n3.ip(f"link add {BRIDGE} type bridge")
    start_defined(made, n3, "app", with_devices("app", CARD))
    n3.ip(f"link del {BRIDGE}")
    assert BRIDGE in await_failure(n1, "port vnet0 of app", restarts=False)
    n3.ip(f"link add {BRIDGE} type bridge")
    wait_for(lambda: not failure_of(n1, "port vnet0 of app"), "it is mended", every=0.2)
    assert f"master {BRIDGE}" in n3.run(["ip", "link", "show", "vnet0"]).stdout
    assert noted(n3, "vm-port-reattached", vm="app", port="vnet0")
    assert made.cluster.storage.counts("app").starts == 1

    slow = n3.path("/etc/libvirt/hooks/qemu.d/slow")  # libvirt reports the end long after the port has vanished
    slow.write_text('#!/bin/sh\n[ "$1 $2" != "app stopped" ] || sleep 8\n')
    slow.chmod(0o755)
    n3.send("libvirtd", signal.SIGHUP)
    said = n1.cli("vm", "stop", "app").stdout
    assert len([line for line in noted(n3, "storage-failed") if "vnet0" in line]) == 1, said
    assert "doubt" not in said


def test_each_vm_is_judged_by_its_own_devices(tmp_path: Path) -> None:
    """The faults overlap, because each has to wait for timers of the daemon."""

    def attach(cluster: Cluster) -> None:
        n1, n2, n3 = cluster.nodes
        cluster.storage.create_image("web")
        mount(n1, n2)
        n3.run(["mkdir", NAS])
        serve(n3, "nas")
        shared.put(0, guest.image())
        for node in cluster.nodes:
            node.run(["sh", "-c", f"cp -a {shared.device(node)} {LUN} && chmod 666 {LUN}"])

    settings = {"shared_storage": [NAS, SHARED, LUN], **LIMIT}
    with SharedDisk(tmp_path) as shared, vms(verdict=False, timers=CALM, before=attach, vms=settings) as made:
        made.witness.stop()  # it would hang on the image too
        with the_file_of_a_dead_mount(made), failed_writes(made, shared):
            remake_bridge_and_stop(made)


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


HASTY_DAEMON = """
import runpy
from corolistener.daemon.node import slow_starts
from corolistener.engine import lanes
lanes.DEADLINES_MS["vm"] = 8000
lanes.FURTHER_MS = 1000
slow_starts.EVERY_S = 1.0
slow_starts.STILL_S = 11.0
runpy.run_module("corolistener", run_name="__main__")
"""
"""The daemon with shorter timeouts for a start, which are no settings."""


def test_a_slow_start_goes_on_only_while_it_makes_progress() -> None:
    """QEMU reads the header of a qcow2 image in five requests. Only the third is large enough to count as progress."""

    def attach(cluster: Cluster) -> None:
        node = cluster.node(1)
        node.run(["qemu-img", "create", "-f", "qcow2", f"{SHARED}/data.img", "1M"])
        node.path("/run/delay").write_text("0")
        node.run(["mkdir", NAS])
        node.start("nas", [disk.PYTHON, "-I", "-c", SLOW, SHARED, NAS])
        wait_for(lambda: node.run(["test", "-e", f"{NAS}/data.img"], check=False).returncode == 0, "it is mounted")
        argv = [sys.executable, "-c", HASTY_DAEMON, *daemon_argv("run")[1:]]
        node.start_daemon = lambda supervised: node.start("daemon", argv, env={"PYTHONPATH": str(CHECKOUT)})

    def restart_with_delay(seconds: int) -> None:
        node.cli("vm", "stop", "web", "--force")
        node.path("/run/delay").write_text(str(seconds))
        node.cli("vm", "start", "web", "--no-wait")

    with vms(1, verdict=False, timers=CALM, before=attach, vms={"shared_storage": [NAS, SHARED]}) as made:
        made.witness.stop()
        node = made.node(1)
        start_defined(made, node, "web", with_devices("web", DATA % NAS))
        restart_with_delay(3)
        wait_for(lambda: noted(node, "vm-started") or noted(node, "vm-failed"), "the start has ended", every=0.3)
        assert noted(node, "vm-start-slow", vm="web")
        assert not noted(node, "vm-failed")
        assert not noted(node, "hypervisor-away")

        restart_with_delay(40)
        (line,) = wait_for(lambda: noted(node, "vm-failed", vm="web", operation="start"), "it has ended", 35, 0.3)
        assert "no end within" in line
