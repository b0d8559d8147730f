"""Migrations that cannot succeed, on real QEMU: a guest that is too busy, a network that stalls, a job on a disk."""

import contextlib
import os
import re

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.membership.test_watched import cut_link_0
from lab.node import Node
from lab.stories import assert_refused, noted
from lab.texts import NETWORK6
from lab.vm_stories import Vms
from lab.vms.common import (
    CALM,
    restart_daemon,
)
from lab.vms.migrations import (
    FENCING,
    job_number,
)
from lab.waiting import wait_for

SETTINGS = {"migrate_timeout_s": 20, "migrate_bandwidth_mib": 1, "migrate_network": f"{NETWORK6}:/64"}
CLUSTER = {"timers": CALM, "vms": SETTINGS, "fencing": FENCING}
BUSY = "fb 31c0 8ed8 66bb00002000 6766ff03 6681c300100000 6681fb00005000 72ec 0f20e0 3480 0f22e0 f4 ebdb"
"""A boot sector that changes every page of 3 MiB at each tick of the timer. It relies on QEMU without KVM.
After each pass it toggles CR4.PGE, which flushes the TLB: QEMU misses further writes to a page that is in there."""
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


def assert_untouched(made: Vms, node: Node, name: str, pid: int) -> None:
    """The VM runs in its first process, with no trace of the migration."""
    assert node.hypervisor.states()[name] == "running"
    assert [each.hypervisor.processes().get(name) for each in made.cluster.nodes if each is not node] == [None, None]
    assert node.hypervisor.processes()[name] == pid
    assert re.search("Job type: +None", node.hypervisor.virsh("domjobinfo", name))
    assert node.hypervisor.virsh("migrate-getmaxdowntime", name).strip() == "300"
    assert "throttle" not in node.hypervisor.virsh("qemu-monitor-command", name, '{"execute": "query-migrate"}')


def test_a_busy_guests_migration_is_cancelled_given_up_and_stalls(made: Vms) -> None:
    n1, n2, n3 = made.on
    start_busy(made, n3, "busy")
    pid = n3.hypervisor.processes()["busy"]
    assert "is not migrating" in n1.cli("vm", "migrate", "busy", "--cancel", check=False).stderr

    n1.cli("vm", "migrate", "busy", "--to", "n2", "--no-wait")
    wait_for(lambda: job_number(n3, "busy", "Auto converge throttle"), "QEMU slows the guest down", every=0.3)
    restart_daemon(made, n3)
    assert job_number(n3, "busy", "Iteration") > 2, "the migration has outlived the daemon"
    assert n2.cli("vm", "migrate", "busy", "--cancel").stdout.endswith("busy stays on n3\n")
    assert_untouched(made, n3, "busy", pid)

    failed = n1.cli("vm", "migrate", "busy", "--to", "n2", check=False, timeout=300)
    assert failed.returncode == 1
    assert "it does not converge" in failed.stderr
    assert_untouched(made, n3, "busy", pid)

    n1.cli("vm", "migrate", "busy", "--to", "n2", "--no-wait")
    wait_for(lambda: job_number(n3, "busy", "Iteration"), "memory is being sent", every=0.3)
    cut_link_0(n3)  # only the migration network uses IPv6
    try:
        (line,) = wait_for(lambda: noted(n1, "vm-not-moved", vm="busy")[2:], "it is given up", 120, 0.3)
        assert "it has stalled" in line
        assert_untouched(made, n3, "busy", pid)
    finally:
        cut_link_0(n3, "del")


def test_a_drain_names_the_jobs_on_disks_and_goes_on_after_them(made: Vms) -> None:
    n1, n2, n3 = made.on
    virsh = n3.hypervisor.virsh
    names = ("saved", "pulled", "copied")
    for name in names:
        made.start(name, n3)
    (made.cluster.storage.directory / "backup.xml").write_text(BACKUP)
    n3.run(["qemu-img", "create", "-f", "qcow2", f"{SHARED}/scratch", "1M"])
    virsh("backup-begin", "saved", f"{SHARED}/backup.xml", "--reuse-external")
    n3.hypervisor.snapshot("pulled", "top", "--no-metadata")
    virsh("blockpull", "pulled", "hda", "--bandwidth", "1", "--bytes")
    virsh("blockcopy", "copied", "hda", f"{SHARED}/copied.new", "--transient-job", "--format", "raw")

    def knows_all_jobs() -> bool:
        planned = n1.cli("drain", "n3", "--dry-run", check=False).stdout
        return all(each in planned for each in ("running a backup", "hda has a block job", "hda is being copied"))

    wait_for(knows_all_jobs, "the jobs are known")
    assert "domjobabort saved" in assert_refused(n1, "vm", "migrate", "saved")
    assert "blockjob --abort pulled hda" in assert_refused(n1, "vm", "migrate", "pulled")
    try:
        assert n1.cli("drain", "n3", check=False, timeout=120).returncode == 1
        virsh("domjobabort saved; blockjob --abort pulled hda; blockjob --abort copied hda")
        for name in names:
            made.runs_on(name, n1, n2)
    finally:
        n1.cli("maintenance", "n3", "off")
