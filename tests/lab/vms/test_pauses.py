"""Paused VMs on real libvirt: paused by their user, or by full storage."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from corolistener.effects.vm.storage_watch import EVERY_S
from corolistener.effects.vm.upkeep import BEHIND_S
from lab import guest_agent
from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, status
from lab.texts import encrypted_conf
from lab.vm_stories import Vms, vms
from lab.waiting import stays, wait_for

NO_AGENT = {"agent": None}
SMALL = f"{SHARED}/small"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def reason(node: Node, name: str) -> str:
    return node.hypervisor.virsh("domstate", "--reason", name).strip()


def shown(node: Node, name: str) -> str:
    return node.cli("vm", "show", name).stdout


def known_as(node: Node, name: str) -> str:
    """Return the line that names the VM's definition in the ledger."""
    return next(line for line in shown(node, name).splitlines() if line.startswith("definition"))


def ripe(made: Vms, *nodes: Node) -> None:
    """Wait until the daemon has run for so long that a pause cannot come from a request of its previous process."""
    stays(lambda: True, "a young daemon takes no pause for its user's", 6)


@contextmanager
def full_storage(made: Vms, node: Node, name: str) -> Iterator[str]:
    """Provide a file system so small that a disk on it cannot grow. Yield the path of a file whose removal makes room."""
    (made.cluster.storage.directory / "small").mkdir()
    node.run(["mount", "-t", "tmpfs", "-o", "size=512k", "small", SMALL])
    node.run(["dd", "if=/dev/zero", f"of={SMALL}/ballast", "bs=4k", "count=60"])
    try:
        yield f"{SMALL}/ballast"
    finally:
        node.hypervisor.ask("destroy", name)
        node.run(["umount", "-l", SMALL], check=False)


def test_a_full_storage_pauses_a_vm_until_there_is_room() -> None:
    with vms(fencing=NO_AGENT) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        with full_storage(made, n3, "web") as ballast:
            n3.hypervisor.snapshot("web", "top", "--no-metadata", directory=SMALL)
            n3.run(["dd", "if=/dev/zero", f"of={SMALL}/rest", "bs=1k"], check=False)
            wait_for(lambda: noted(n3, "vm-paused", vm="web"), "it is paused")
            wait_for(lambda: "storage is full" in shown(n1, "web"), "all nodes know why")
            assert not noted(n3, "vm-failed", vm="web")
            n3.run(["rm", ballast, f"{SMALL}/rest"])
            wait_for(lambda: "running" in reason(n3, "web"), "there is room, and it goes on", 120)
            assert not noted(n3, "vm-started", vm="web"), "it did not boot anew"


def test_every_node_warns_before_a_share_is_full() -> None:
    def mount(cluster: Cluster) -> None:
        (cluster.storage.directory / "small").mkdir()
        for node in cluster.nodes:
            node.run(["mount", "-t", "tmpfs", "-o", "size=100m", "small", SMALL])

    with vms(nodes=2, before=mount, fencing=NO_AGENT, vms={"shared_storage": [SHARED, SMALL]}) as made:
        n1, n2 = made.cluster.nodes

        def warned() -> list[bool]:
            return [f"{SMALL} is nearly full" in node.cli("status", check=False).stdout for node in (n1, n2)]

        n2.run(["fallocate", "--length", "90M", f"{SMALL}/ballast"])
        stays(lambda: not any(warned()), "a tenth is free", EVERY_S + 1)
        n2.run(["fallocate", "--length", "7M", f"{SMALL}/more"])
        wait_for(lambda: all(warned()), "both nodes warn")
        health = status(n1)["health"]
        assert (health["full"], health["storages"]) == ([SMALL], [])
        n2.run(["rm", f"{SMALL}/more"])
        wait_for(lambda: not any(warned()), "the warning ends")


def test_the_clock_of_a_guest_with_an_agent_is_set_after_a_suspension() -> None:
    with vms(nodes=1, fencing=NO_AGENT) as made:
        node = made.node(1)
        made.cluster.storage.create_image("web")
        node.hypervisor.define("web", guest_agent.with_agent("web", domain_xml("web")))
        node.hypervisor.virsh("start", "web")
        made.cared_for("web")
        guest_agent.start(node, "web")
        wait_for(lambda: node.output(f"{guest_agent.UNIT}-web"), "the agent listens")
        node.hypervisor.restart()
        wait_for(lambda: len(noted(node, "hypervisor-connected")) >= 2, "the daemon is connected again")
        node.hypervisor.virsh("qemu-agent-command", "web", '{"execute": "guest-ping"}')

        node.stop_corosync()
        wait_for(lambda: "paused" in reason(node, "web"), "the node has suspended it")
        stays(lambda: not guest_agent.times_set(node, "web"), "its clock falls behind", BEHIND_S + 1)
        suspended = time.time_ns()
        node.start_corosync()
        (told,) = wait_for(lambda: guest_agent.times_set(node, "web"), "its clock is set")
        assert suspended < told < time.time_ns()
        assert "running" in reason(node, "web")


def test_its_user_suspends_a_vm_and_it_stays_so_until_somebody_starts_it() -> None:
    with vms(fencing=NO_AGENT) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        ripe(made)
        n3.hypervisor.virsh("suspend", "web")
        wait_for(lambda: "by its user" in shown(n1, "web"), "everybody knows whose will it is")
        wait_for(lambda: 'suspended="user"' in n3.hypervisor.virsh("dumpxml", "web"), "the label tells the next process")
        n3.kill_daemon()
        wait_for(lambda: len(noted(n3, "hypervisor-connected")) >= 2, "the next process has seen it")
        wait_for(lambda: "by its user" in shown(n1, "web"), "and knows whose will it is")
        stays(lambda: "paused" in reason(n3, "web"), "it stays suspended", 8)
        n1.cli("vm", "start", "web", timeout=300)
        wait_for(lambda: "running" in reason(n3, "web"), "it runs")
        wait_for(lambda: "by its user" not in shown(n1, "web"), "and nobody speaks of it any more")
        assert made.witness.starts("web") == 1


@pytest.mark.quiet("vm-paused")
def test_vms_that_their_user_starts_or_restores_paused_are_drained() -> None:
    with vms(nodes=2, conf=encrypted_conf, timers={"token": 3000, "coefficient": 0}) as made:
        n1, n2 = made.cluster.nodes
        for name in ("web", "db"):
            made.start(name, n2)
        ripe(made)
        for command in ("destroy web", "start web --paused", "suspend db", "managedsave db", "start db"):
            n2.hypervisor.virsh(*command.split())
        wait_for(lambda: all("by its user" in shown(n1, name) for name in ("web", "db")), "both pauses are the user's")
        n1.cli("drain", "n2", timeout=120)
        assert not n2.hypervisor.processes()
        assert all("paused" in reason(n1, name) for name in ("web", "db"))


def test_a_snapshot_of_disks_is_known_to_all_at_once() -> None:
    """libvirt sends no event for it. The VM must not be started elsewhere from the older file below the snapshot."""
    with vms(fencing=NO_AGENT) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        before = known_as(n1, "web")
        n3.hypervisor.snapshot("web", "top", "--no-metadata")
        wait_for(lambda: known_as(n1, "web") != before, "another definition")
        shelf = n1.path("/var/lib/corolistener/definitions/vm-web")
        wait_for(lambda: any("web.top" in text.read_text() for text in shelf.glob("*.xml")), "its text is on n1's disk")
        ripe(made)
        n3.hypervisor.virsh("suspend", "web")  # QEMU 7.2 sometimes aborts if the guest writes during the pivot
        n3.hypervisor.virsh("blockcommit", "web", "hda", "--active", "--pivot", "--wait")
        wait_for(lambda: known_as(n1, "web") == before, "the file below is the top again")


def test_a_guest_that_panics_is_restarted_although_libvirt_preserves_it() -> None:
    with vms(nodes=1, fencing=NO_AGENT) as made:
        node = made.node(1)
        made.cluster.storage.create_image("web")
        xml = domain_xml("web").replace("</devices>", "<panic model='isa'/></devices><on_crash>preserve</on_crash>")
        node.hypervisor.define("web", xml)
        node.hypervisor.virsh("start", "web")
        made.cared_for("web")
        wait_for(lambda: made.witness.starts("web") == 1, "it has booted")
        node.hypervisor.virsh("qemu-monitor-command", "web", "--hmp", "o /b 0x505 1")  # what a guest kernel does in a panic
        wait_for(lambda: noted(node, "vm-crashed", vm="web"), "the panic counts as a crash")
        wait_for(lambda: made.witness.starts("web") == 2, "it has booted again")
        assert "running" in reason(node, "web")


def test_a_guest_that_its_own_watchdog_has_paused_boots_again() -> None:
    with vms(fencing=NO_AGENT) as made:
        n3 = made.node(3)
        made.cluster.storage.create_image("web")
        n3.hypervisor.define(
            "web", domain_xml("web").replace("</devices>", "<watchdog model='ib700' action='pause'/></devices>")
        )
        n3.hypervisor.virsh("start", "web")
        made.cared_for("web")
        n3.hypervisor.virsh("qemu-monitor-command", "web", "--hmp", "o /b 0x443 15")  # arms it with the shortest timeout
        wait_for(lambda: noted(n3, "vm-started", vm="web"), "it boots again")
        made.runs_on("web", n3)
