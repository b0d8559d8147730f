"""Storage that fails on one real node: a share that is gone or read-only, and a hard mount that hangs."""

import signal

import pytest

from lab import disk
from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, status
from lab.vm_stories import Vms, vms
from lab.vms.common import CALM, start_defined
from lab.waiting import wait_for

NAS = "/run/nas"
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


def test_a_guest_leaves_a_read_only_share_live_and_an_unmounted_one_by_a_shutdown() -> None:
    """At the end of a migration, QEMU reopens the image read-only by its path. So the migration of web fails."""
    other = "/run/other"

    def mount_both(cluster: Cluster) -> None:
        mount(*cluster.nodes)
        for node in cluster.nodes:
            node.run(["mount", "--mkdir", "--bind", SHARED, other])

    with vms(timers=CALM, before=mount_both, vms={"shared_storage": [NAS, other], **LIMIT}) as made:
        n1, n2, n3 = made.cluster.nodes
        start_defined(made, n3, "web", domain_xml("web", f"{NAS}/web.img"))
        start_defined(made, n3, "db", domain_xml("db", f"{other}/db.img"))
        n3.run(["umount", "--lazy", NAS])
        n3.run(["mount", "--bind", "--read-only", SHARED, other])
        failures = {(3, f"{NAS} is not mounted"), (3, "it is mounted read-only")}
        wait_for(lambda: set(failed(n2)) == failures, "another node knows", every=0.2)
        assert f"storage {NAS} has failed on n3" in n1.cli("vm", "list").stdout

        made.runs_on("db", n1, n2)
        assert made.witness.starts("db") == 1
        made.runs_on("web", n1, n2)
        assert made.witness.starts("web") == 2
        assert noted(n3, "vm-asked-to-shut-down", vm="web")
        assert not noted(n3, "vm-stopped", vm="web"), "it was not killed"
        wait_for(lambda: noted(n1, "vm-moved", vm="web"), "the move has ended")
        assert "storage is not reached" in n1.cli("vm", "migrate", "web", "--to", "n3", check=False).stderr
        mount(n3)
        wait_for(lambda: noted(n3, "storage-back", storage=NAS), "it has recovered", every=0.2)


def test_a_hard_mount_hangs_on_the_master_which_is_emptied_and_fenced() -> None:
    with vms(verdict=False, timers=CALM, vms={"shared_storage": [NAS, SHARED], **LIMIT}) as made:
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
