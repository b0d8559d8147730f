"""Migrations that cannot succeed, on real QEMU: a guest that is too busy, a network that stalls, a libvirtd that hangs."""

import contextlib
import os
import re

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.membership.test_watched import cut_link_0
from lab.node import Node
from lab.stories import noted
from lab.texts import NETWORK6
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

CALM = {"token": 3000, "coefficient": 0}
SETTINGS = {"migrate_timeout_s": 20, "migrate_bandwidth_mib": 1, "migrate_network": f"{NETWORK6}:/64"}
BUSY = "fb 31c0 8ed8 66bb00002000 6766ff03 6681c300100000 6681fb00005000 72ec f4 ebe3"
"""A boot sector that changes every page of 3 MiB at each tick of the timer. It relies on QEMU without KVM."""
BACKUP = f"""<domainbackup mode='pull'><server transport='unix' socket='/run/vm/backup.sock'/>
<disks><disk name='hda' type='file'><scratch file='{SHARED}/scratch'/></disk></disks></domainbackup>"""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def start_busy(made: Vms, node: Node, *names: str) -> None:
    for name in names:
        sector = bytes.fromhex(BUSY).ljust(510, b"\0") + b"\x55\xaa"
        made.cluster.storage.create_image(name)
        made.cluster.storage.image(name).write_bytes(sector.ljust(1 << 20, b"\0"))
        node.hypervisor.define(name, domain_xml(name, memory_mib=32, kvm=False))
        node.hypervisor.virsh("start", name)
        keep_running(node, name)
    made.cared_for(*names)


def keep_running(node, name):
    """Give QEMU real-time priority. A throttled guest runs for 10 ms a second; if it is starved then, its migration converges.

    The guest halts after each pass over its memory, so it starves no other process.
    """
    for thread in os.listdir(f"/proc/{node.hypervisor.processes()[name]}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread), os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))


def job(node: Node, name: str, fact: str) -> int:
    found = re.search(rf"(?m)^{fact}: +(\d+)", node.hypervisor.ask("domjobinfo", name).stdout)
    return int(found[1]) if found else 0


def assert_untouched(made: Vms, node: Node, name: str, pid: int) -> None:
    """The VM runs in its first process, with no trace of the migration."""
    assert node.hypervisor.states()[name] == "running"
    assert [each.hypervisor.processes().get(name) for each in made.cluster.nodes if each is not node] == [None, None]
    assert node.hypervisor.processes()[name] == pid
    assert re.search("Job type: +None", node.hypervisor.virsh("domjobinfo", name))
    assert node.hypervisor.virsh("migrate-getmaxdowntime", name).strip() == "300"
    assert "throttle" not in node.hypervisor.virsh("qemu-monitor-command", name, '{"execute": "query-migrate"}')


def test_a_drain_ends_although_guests_are_too_busy() -> None:
    with vms(timers=CALM, vms=SETTINGS) as made:
        n1, n2, n3 = made.cluster.nodes
        start_busy(made, n3, "busy1", "busy2")
        made.start("idle", n3)
        pids = n3.hypervisor.processes()

        (made.cluster.storage.directory / "backup.xml").write_text(BACKUP)
        n3.run(["qemu-img", "create", "-f", "qcow2", f"{SHARED}/scratch", "1M"])
        n3.hypervisor.virsh("backup-begin", "idle", f"{SHARED}/backup.xml", "--reuse-external")
        wait_for(lambda: "running a backup" in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the job is known")
        assert "domjobabort idle" in n1.cli("vm", "migrate", "idle", check=False).stderr
        n3.hypervisor.virsh("domjobabort", "idle")
        wait_for(lambda: n1.cli("drain", "n3", "--dry-run", check=False).returncode == 0, "the job is over")

        failed = n1.cli("drain", "n3", check=False, timeout=300)
        assert failed.returncode == 1
        assert "2 VMs are left on n3; busy1: it could not be moved: it does not converge" in failed.stderr
        assert "slowed by 99 %" in failed.stderr
        assert noted(n1, "vm-moves", vm="idle")[0] < noted(n1, "vm-not-moved")[0], "it has passed the others"
        made.runs_on("idle", n1, n2)
        assert made.witness.starts("idle") == 1
        for name in ("busy1", "busy2"):
            assert_untouched(made, n3, name, pids[name])


def test_migrations_are_cancelled_or_stall() -> None:
    with vms(timers=CALM, vms=SETTINGS, fencing={"restart_ms": 15_000, "watchdog_timeout_ms": 20_000}) as made:
        n1, n2, n3 = made.cluster.nodes
        start_busy(made, n3, "busy")
        pid = n3.hypervisor.processes()["busy"]
        assert "is not migrating" in n1.cli("vm", "migrate", "busy", "--cancel", check=False).stderr

        n1.cli("vm", "migrate", "busy", "--to", "n2", "--no-wait")
        wait_for(lambda: job(n3, "busy", "Auto converge throttle"), "QEMU slows the guest down")
        assert "busy is already moving: migrates to n2" in n1.cli("drain", "n3", "--dry-run").stdout
        n3.kill_daemon()
        wait_for(lambda: len(noted(n3, "hypervisor-connected")) == 2 and made.capable(n3), "the daemon is back")
        assert job(n3, "busy", "Iteration") > 2, "the migration has outlived the daemon"
        assert n2.cli("vm", "migrate", "busy", "--cancel").stdout.endswith("busy stays on n3\n")
        assert_untouched(made, n3, "busy", pid)

        n1.cli("vm", "migrate", "busy", "--to", "n2", "--no-wait")
        wait_for(lambda: job(n3, "busy", "Iteration"), "memory is being sent")
        cut_link_0(n3)  # only the migration network uses IPv6
        assert "it has stalled" in wait_for(lambda: noted(n1, "vm-not-moved")[1:], "it is given up", 120)[0]
        assert_untouched(made, n3, "busy", pid)
        cut_link_0(n3, "del")

        n2.hypervisor.pause()
        failed = n1.cli("vm", "migrate", "busy", "--to", "n2", check=False, timeout=300)
        n2.hypervisor.resume()
        assert "it has stalled before the first page" in failed.stderr
        wait_for(lambda: noted(n1, "vm-not-moved")[2:], "the move ends")
        assert_untouched(made, n3, "busy", pid)


def test_a_drain_waits_for_a_block_job() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.hypervisor.snapshot("web", "top", "--no-metadata")
        n3.hypervisor.virsh("blockpull", "web", "hda", "--bandwidth", "1", "--bytes")
        wait_for(lambda: "hda has a block job" in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the job is known")
        assert "blockjob --abort web hda" in n1.cli("drain", "n3", check=False).stderr
        n3.hypervisor.virsh("blockjob", "--abort", "web", "hda")
        made.runs_on("web", n1, n2)
