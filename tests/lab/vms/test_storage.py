"""Storage that fails on one real node: a share that is gone or read-only, a hard mount that hangs, and a block device."""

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
from lab.waiting import stays, wait_for

NAS = "/run/nas"
TIMERS = {"token": 3000, "coefficient": 0}
LIMIT = {"storage_timeout_s": 15}


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")


def mount(*nodes: Node) -> None:
    for node in nodes:
        node.run(["sh", "-c", f"mkdir -p {NAS} && mount --bind {SHARED} {NAS}"])


def failed(node: Node) -> list[tuple[int, str]]:
    return [(each["node"], each["why"]) for each in status(node)["health"]["storages"]]


def start(made: Vms, node: Node, xml: str) -> None:
    wait_for(lambda: not failed(made.node(1)), "every node reaches the storage")
    node.hypervisor.define("web", xml)
    node.hypervisor.virsh("start", "web")
    made.cared_for("web")


def runs(node: Node, name: str) -> bool:
    return "running" in node.hypervisor.ask("domstate", name).stdout


@contextlib.contextmanager
def web_on_a_share() -> Iterator[Vms]:
    """Provide three nodes that have mounted the share. The VM web runs on n3."""
    with vms(timers=TIMERS, vms={"shared_storage": [NAS], **LIMIT}) as made:
        mount(*made.cluster.nodes)
        made.cluster.storage.create_image("web")
        start(made, made.node(3), domain_xml("web", f"{NAS}/web.img"))
        yield made


def test_an_unmounted_share_is_shown_everywhere_and_its_guest_shuts_down() -> None:
    """At the end of a migration, QEMU reopens the image read-only by its path. So the migration fails."""
    with web_on_a_share() as made:
        n1, n2, n3 = made.cluster.nodes
        n3.run(["umount", "--lazy", NAS])
        wait_for(lambda: failed(n2) == [(3, f"{NAS} is not mounted")], "another node knows")
        assert f"storage {NAS} has failed on n3" in n1.cli("vm", "list").stdout
        made.runs_on("web", n1, n2)
        assert made.witness.starts("web") == 2
        assert noted(n3, "vm-asked-to-shut-down", vm="web")
        assert not noted(n3, "vm-stopped", vm="web"), "it was not killed"
        wait_for(lambda: noted(n1, "vm-moved", vm="web"), "the move has ended")
        assert "storage is not reached" in n1.cli("vm", "migrate", "web", "--to", "n3", check=False).stderr
        mount(n3)
        wait_for(lambda: not failed(n1) and noted(n3, "storage-back"), "it has recovered")


def test_the_vm_on_a_share_that_has_become_read_only_migrates() -> None:
    with web_on_a_share() as made:
        n1, n2, n3 = made.cluster.nodes
        n3.run(["mount", "--bind", "--read-only", SHARED, NAS])
        wait_for(lambda: failed(n2) == [(3, "it is mounted read-only")], "another node knows")
        made.runs_on("web", n1, n2)
        assert made.witness.starts("web") == 1, "it has not booted again"


def test_a_hard_mount_hangs_on_the_master_which_is_emptied_and_fenced() -> None:
    with vms(verdict=False, timers=TIMERS, vms={"shared_storage": [NAS, SHARED], **LIMIT}) as made:
        n1, n2, n3 = made.cluster.nodes
        counts = made.cluster.storage.counts
        made.cluster.storage.create_image("web")
        mount(n2, n3)
        n1.run(["mkdir", NAS])
        n1.start("nas", ["bash", "-c", f"exec {disk.PYTHON} -I {disk.SERVER} {SHARED}/web.img {NAS} < <(sleep infinity)"])
        wait_for(lambda: n1.run(["test", "-e", f"{NAS}/web.img"], check=False).returncode == 0, "it is mounted")
        start(made, n1, domain_xml("web", f"{NAS}/web.img"))
        made.start("healthy", n1)
        made.witness.stop()  # it would hang on the image too
        n1.send("nas", signal.SIGSTOP)
        wait_for(lambda: "it hangs" in n2.cli("vm", "show", "web").stdout, "the VM shows the reason")
        assert "has FAILED" in n3.cli("check", check=False).stdout
        assert "has FAILED" in n3.cli("why", "node", "n1").stdout
        wait_for(lambda: counts("web").starts == 2, "it has booted on another node", 300)
        assert not n1.on
        assert made.proofs(n1) == {"agent"}
        assert not noted(n1, "hypervisor-away"), "libvirt has answered for the other VM"
        assert counts("healthy").starts == 1
        assert runs(n2, "healthy") or runs(n3, "healthy")
        assert f"failure of the storage {NAS} on n1" in n2.cli("incident", "list", check=False).stdout


def test_a_block_device_hangs_for_all_and_then_fails_for_one(tmp_path: Path) -> None:
    lun = "/run/lun"
    with SharedDisk(tmp_path) as shared, vms(verdict=False, timers=TIMERS, vms={"shared_storage": [lun], **LIMIT}) as made:
        n1, n2, n3 = nodes = made.cluster.nodes
        with shared.file.open("r+b") as file:
            file.write(guest.image())
        for node in nodes:
            node.run(["sh", "-c", f"cp -a {shared.device(node)} /etc/lun && ln -s /etc/lun {lun} && ln -s {lun} /run/web-disk"])
        xml = domain_xml("web", "/run/web-disk").replace("disk type='file'", "disk type='block'")
        start(made, n3, xml.replace("source file=", "source dev="))
        try:
            shared.set(Manner.HANGS, *nodes)
            wait_for(lambda: len(failed(n1)) == 3, "all have noticed")
            n2.kill_daemon()
            wait_for(lambda: len(noted(n2, "storage-failed")) == 2, "a test that hangs does not hinder the next daemon")
            stays(lambda: not any(noted(node, "vm-moves") or noted(node, "storage-fencing") for node in nodes), "all stays", 20)
        finally:
            shared.set(Manner.WORKS, *nodes)
        wait_for(lambda: not failed(n1), "it has recovered")
        shared.set(Manner.FAILS, n3)
        wait_for(lambda: runs(n1, "web") or runs(n2, "web"), "it runs elsewhere", 200)
        assert not runs(n3, "web")
        assert not made.proofs(n3)
