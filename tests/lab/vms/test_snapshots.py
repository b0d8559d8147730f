"""Internal snapshots of a running VM. libvirt pauses the VM for each, and answers no query about its jobs meanwhile."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from corolistener.core.vms.failures import PAUSES_MOST
from corolistener.effects.vm.hypervisor import LOOK_S
from lab.install.test_everyday import shell
from lab.machine import poll
from lab.stories import noted
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.vms.test_belongings import furnish, start, xml_of
from lab.vms.test_pauses import reason, shown
from lab.waiting import stays, wait_for

pytestmark = pytest.mark.quiet

ENOUGH = "/tmp/enough"
ALARMS = ("vm-paused", "vm-failed", "vm-given-up", "vm-moves", "hypervisor-away")


@pytest.fixture
def made(machine_can):
    with vms(2, verdict=False, conf=encrypted_conf, before=furnish, timers={"token": 3000, "coefficient": 0}) as cluster:
        cluster.witness.stop()  # it reads only raw images
        start(cluster, cluster.node(1), "db", xml_of("db"))
        yield cluster


def assert_unharmed(node, pid):
    wait_for(lambda: "running" in reason(node, "db"), "the VM goes on")
    assert [line for code in ALARMS for line in noted(node, code)] == []
    assert node.hypervisor.processes()["db"] == pid


def held_in_a_snapshot(node, pid):
    """Stop QEMU. Return True if a snapshot then outlasts the daemon's timeout for a read. Otherwise let QEMU go on."""
    os.kill(pid, signal.SIGSTOP)
    ended = poll(lambda: "saving" not in reason(node, "db"), LOOK_S + 3, 0.5)
    if ended:
        os.kill(pid, signal.SIGCONT)
    return not ended


def test_many_snapshots_in_a_row_are_no_failure(made):
    node = made.node(1)
    pid = node.hypervisor.processes()["db"]
    shell(node)(f"for each in $(seq {2 * PAUSES_MOST}); do virsh snapshot-create-as db s$each; done")
    assert_unharmed(node, pid)


def test_a_snapshot_that_takes_long_is_no_failure(made):
    node = made.node(1)
    pid = node.hypervisor.processes()["db"]
    script = f"for each in $(seq 300); do test -e {ENOUGH} || virsh -q -c qemu:///system snapshot-create-as db s$each; done"
    with node.popen(["sh", "-ec", script]) as snapshots:
        try:
            wait_for(lambda: held_in_a_snapshot(node, pid), "a snapshot takes long", 120, 0.03)
            wait_for(lambda: "busy" in shown(made.node(2), "db"), "the other node knows why the VM is suspended")
        finally:
            node.path(ENOUGH).touch()
            os.kill(pid, signal.SIGCONT)
    assert snapshots.returncode == 0
    assert_unharmed(node, pid)


@pytest.mark.parametrize("command", [("vm", "migrate", "db"), ("drain", "n1")], ids=["migrate", "drain"])
def test_a_vm_moves_right_after_a_snapshot_was_deleted(made, command):
    """libvirt sends no event for the end of that job, so the node's report still names the job when the command arrives."""
    n1, n2 = made.on
    pid = n1.hypervisor.processes()["db"]
    n1.hypervisor.virsh("snapshot-create-as", "db", "old")
    os.kill(pid, signal.SIGSTOP)
    with n1.popen(["virsh", "-q", "-c", "qemu:///system", "snapshot-delete", "db", "old"]) as deletion:
        try:
            wait_for(lambda: "running a snapshot" in n2.cli("drain", "n1", "--dry-run", check=False).stdout, "the job is known")
        finally:
            os.kill(pid, signal.SIGCONT)
    assert deletion.returncode == 0
    n2.cli(*command)
    assert n2.hypervisor.states()["db"] == "running"


@pytest.mark.quiet("vm-not-moved")
def test_a_drain_waits_for_a_new_snapshot(made):
    n1, n2 = made.on
    pid = n1.hypervisor.processes()["db"]
    script = f"for each in $(seq 300); do test -e {ENOUGH} || virsh -q -c qemu:///system snapshot-create-as db s$each; done"
    with n1.popen(["sh", "-ec", script]), ThreadPoolExecutor() as threads:
        try:
            wait_for(lambda: held_in_a_snapshot(n1, pid), "a snapshot takes long", 120, 0.03)
            drain = threads.submit(n2.cli, "drain", "n1", timeout=120)
            wait_for(lambda: noted(n1, "vm-not-moved", vm="db") or drain.done(), "the drain waits for the VM")
        finally:
            n1.path(ENOUGH).touch()
            os.kill(pid, signal.SIGCONT)
        drain.result()
    assert n2.hypervisor.states()["db"] == "running"
    assert "s1" in wait_for(lambda: n2.hypervisor.virsh("snapshot-list", "db", "--name").split(), "its snapshots follow")


def test_a_migration_at_the_end_of_a_save_keeps_the_memory(made):
    n1, n2 = made.on
    pid = n1.hypervisor.processes()["db"]
    os.kill(pid, signal.SIGSTOP)
    with n1.popen(["virsh", "-q", "-c", "qemu:///system", "managedsave", "db"]) as save, ThreadPoolExecutor() as threads:
        try:
            wait_for(lambda: "running a save" in n2.cli("drain", "n1", "--dry-run", check=False).stdout, "the job is known")
            move = threads.submit(n2.cli, "vm", "migrate", "db", check=False)
            wait_for(lambda: noted(n2, "request", verb="vm-move"), "the daemon has the request", 30, 0.05)
        finally:
            os.kill(pid, signal.SIGCONT)
    assert (save.returncode, move.result().returncode) == (0, 1)
    stays(lambda: not n1.hypervisor.processes() and not n2.hypervisor.processes(), "the VM does not boot", 6)
    n1.hypervisor.virsh("start", "db")
    assert "restored" in reason(n1, "db")
