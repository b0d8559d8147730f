"""Paused VMs on real libvirt: paused by their user, or by full storage."""

import time

import pytest

from corolistener.effects.vm.upkeep import BEHIND_S
from lab import guest_agent
from lab.cluster import Cluster
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, status
from lab.vm_stories import Vms, vms
from lab.vms.common import (
    CALM,
    await_mature_daemon,
    restart_daemon,
    start_defined,
    vm_record,
    with_devices,
)
from lab.waiting import assert_stays, wait_for

SMALL = f"{SHARED}/small"


def mount_small_share(cluster: Cluster) -> None:
    (cluster.storage.directory / "small").mkdir()
    for node in cluster.nodes:
        node.run(["mount", "-t", "tmpfs", "-o", "size=100m", "small", SMALL])


CLUSTER = {"nodes": 2, "timers": CALM, "before": mount_small_share, "vms": {"shared_storage": [SHARED, SMALL]}}


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def reason(node: Node, name: str) -> str:
    return node.hypervisor.virsh("domstate", "--reason", name).strip()


def test_a_storage_is_nearly_full_and_then_pauses_a_vm_until_there_is_room(made: Vms) -> None:
    n1, n2 = made.on
    made.start("full", n2)
    n2.run(["fallocate", "--length", "97M", f"{SMALL}/ballast"])
    wait_for(lambda: status(n1)["health"]["full"] == [SMALL], "the other node warns", every=0.2)
    assert status(n1)["health"]["storages"] == []
    assert f"{SMALL} is nearly full" in n1.cli("status", check=False).stdout

    await_mature_daemon(n2)
    n2.run(["dd", "if=/dev/zero", f"of={SMALL}/rest", "bs=64k"], check=False)
    n2.run(["truncate", "--size=-256k", f"{SMALL}/rest"])  # room for an empty overlay, but not for its first cluster
    n2.hypervisor.snapshot("full", "top", "--no-metadata", directory=SMALL)
    n2.run(["dd", "if=/dev/zero", f"of={SMALL}/more", "bs=1k"], check=False)
    wait_for(lambda: noted(n2, "vm-paused", vm="full"), "it is paused")
    wait_for(lambda: "storage is full" in n1.cli("vm", "show", "full").stdout, "all nodes know why")
    assert not noted(n2, "vm-failed", vm="full")

    n2.run(["rm", f"{SMALL}/ballast", f"{SMALL}/rest", f"{SMALL}/more"])
    wait_for(lambda: "running" in reason(n2, "full"), "there is room, and it goes on", 120, 0.2)
    assert not noted(n2, "vm-started", vm="full"), "it did not boot anew"
    wait_for(lambda: not status(n1)["health"]["full"], "the warning ends", every=0.2)


def test_a_snapshot_of_disks_is_known_to_all_at_once(made: Vms) -> None:
    """libvirt sends no event for it. The VM must not be started elsewhere from the older file below the snapshot."""
    n1, n2 = made.on
    made.start("snap", n2)
    before = vm_record(n1, "snap")["definition"]
    n2.hypervisor.snapshot("snap", "top", "--no-metadata")
    wait_for(lambda: vm_record(n1, "snap")["definition"] != before, "another definition")
    shelf = n1.path("/var/lib/corolistener/definitions/vm-snap")
    wait_for(lambda: any("snap.top" in text.read_text() for text in shelf.glob("*.xml")), "its text is on n1's disk")

    await_mature_daemon(n2)
    n2.hypervisor.virsh("suspend", "snap")  # QEMU 7.2 sometimes aborts if the guest writes during the pivot
    n2.hypervisor.virsh("blockcommit", "snap", "hda", "--active", "--pivot", "--wait")
    wait_for(lambda: vm_record(n1, "snap")["definition"] == before, "the file below is the top again")


def test_guests_boot_again_after_a_panic_and_after_their_own_watchdog(made: Vms) -> None:
    """libvirt keeps both instances."""
    node = made.node(2)
    xml = with_devices("panics", "<panic model='isa'/>").replace("<devices>", "<on_crash>preserve</on_crash><devices>")
    start_defined(made, node, "panics", xml)
    start_defined(made, node, "hangs", with_devices("hangs", "<watchdog model='ib700' action='pause'/>"))
    wait_for(lambda: made.witness.starts("panics") == made.witness.starts("hangs") == 1, "both have booted")
    node.hypervisor.virsh("qemu-monitor-command", "panics", "--hmp", "o /b 0x505 1")  # what a guest kernel does in a panic
    node.hypervisor.virsh("qemu-monitor-command", "hangs", "--hmp", "o /b 0x443 15")  # arms it with the shortest timeout
    wait_for(lambda: noted(node, "vm-crashed", vm="panics"), "the panic counts as a crash")
    wait_for(lambda: made.witness.starts("panics") == made.witness.starts("hangs") == 2, "both have booted again")
    assert node.hypervisor.running() == {"panics", "hangs"}


def test_the_pauses_of_a_user_outlast_the_daemon_and_a_drain(made: Vms) -> None:
    n1, n2 = made.on
    names = ("suspended", "started", "restored")

    def are_paused_by_user() -> bool:
        return all(vm_record(n1, name).get("pause") == "user" for name in names)

    for name in names:
        made.start(name, n2)
    await_mature_daemon(n2)
    for command in ("destroy started", "start started --paused", "suspend restored", "managedsave restored", "start restored"):
        n2.hypervisor.virsh(*command.split())
    n2.hypervisor.virsh("suspend", "suspended")
    wait_for(are_paused_by_user, "all pauses are the user's")
    for name in names:
        wait_for(lambda name=name: 'suspended="user"' in n2.hypervisor.virsh("dumpxml", name), "the label has the pause")
    restart_daemon(made, n2)
    await_mature_daemon(n2)
    assert are_paused_by_user()

    n1.cli("drain", "n2", timeout=120)
    n1.cli("maintenance", "n2", "off")
    assert not n2.hypervisor.processes()
    assert n1.hypervisor.states() == dict.fromkeys(names, "paused")
    n1.cli("vm", "start", "suspended")
    made.runs_on("suspended", n1)
    assert made.witness.starts("suspended") == 1


def test_the_clock_of_a_guest_with_an_agent_is_set_after_a_suspension() -> None:
    with vms(nodes=1, fencing={"agent": None}) as made:
        node = made.node(1)
        start_defined(made, node, "web", guest_agent.with_agent("web", domain_xml("web")))
        guest_agent.start(node, "web")
        wait_for(lambda: node.output(f"{guest_agent.UNIT}-web"), "the agent listens")
        node.hypervisor.restart()
        wait_for(lambda: len(noted(node, "hypervisor-connected")) >= 2, "the daemon is connected again")
        node.hypervisor.virsh("qemu-agent-command", "web", '{"execute": "guest-ping"}')

        node.stop_corosync()
        wait_for(lambda: "paused" in reason(node, "web"), "the node has suspended it")
        assert_stays(lambda: not guest_agent.times_set(node, "web"), "its clock falls behind", BEHIND_S + 1)
        suspended = time.time_ns()
        node.start_corosync()
        (told,) = wait_for(lambda: guest_agent.times_set(node, "web"), "its clock is set")
        assert suspended < told < time.time_ns()
        assert "running" in reason(node, "web")
