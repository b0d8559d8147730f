"""Internal snapshots of a running VM. libvirt pauses the VM for each, and answers no query about its jobs meanwhile."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from corolistener.core.vms.failures import PAUSES_MOST
from corolistener.effects.vm.hypervisor import LOOK_S
from lab.install.test_everyday import shell_on
from lab.machine import poll
from lab.stories import assert_refused, noted
from lab.texts import encrypted_conf
from lab.vms.common import (
    CALM,
    vm_record,
)
from lab.vms.test_belongings import furnish, start, xml_of
from lab.vms.test_pauses import reason
from lab.waiting import assert_stays, wait_for

pytestmark = pytest.mark.quiet("vm-not-moved")
CLUSTER = {"nodes": 2, "conf": encrypted_conf, "before": furnish, "timers": CALM}

ENOUGH = "/tmp/enough"
ALARMS = ("vm-paused", "vm-failed", "vm-given-up", "vm-moves")


def start_on_n1(made, name):
    """Start a VM with a qcow2 image, and return the pid of its QEMU."""
    made.witness.stop()  # it reads only raw images
    start(made, made.node(1), name, xml_of(name))
    return made.node(1).hypervisor.processes()[name]


def assert_unharmed(node, name, pid):
    assert [line for code in ALARMS for line in noted(node, code, vm=name)] == []
    assert node.hypervisor.processes()[name] == pid


def held_in_a_snapshot(node, name, pid):
    """Stop QEMU. Return True if a snapshot then outlasts the daemon's timeout for a read. Otherwise let QEMU go on."""
    os.kill(pid, signal.SIGSTOP)
    ended = poll(lambda: "saving" not in reason(node, name), LOOK_S + 3, 0.5)
    if ended:
        os.kill(pid, signal.SIGCONT)
    return not ended


def await_job(node, job):
    wait_for(lambda: f"running a {job}" in node.cli("drain", "n1", "--dry-run", check=False).stdout, "the job is known")


def test_many_snapshots_are_no_failure_and_the_vm_moves_right_after_a_deletion(made):
    """libvirt sends no event for the end of a deletion, so the node's report still names the job when the command arrives."""
    n1, n2 = made.on
    pid = start_on_n1(made, "db")
    shell_on(n1)(f"for each in $(seq {2 * PAUSES_MOST}); do virsh snapshot-create-as db s$each; done")
    wait_for(lambda: "running" in reason(n1, "db"), "the VM goes on")
    assert_unharmed(n1, "db", pid)

    os.kill(pid, signal.SIGSTOP)
    with n1.popen(["virsh", "-q", "-c", "qemu:///system", "snapshot-delete", "db", "s1"]) as deletion:
        try:
            await_job(n2, "snapshot")
        finally:
            os.kill(pid, signal.SIGCONT)
    assert deletion.returncode == 0
    n2.cli("vm", "migrate", "db")
    assert n2.hypervisor.states()["db"] == "running"


def test_a_migration_at_the_end_of_a_save_keeps_the_memory(made):
    n1, n2 = made.on
    pid = start_on_n1(made, "saved")
    requests = len(noted(n2, "request", verb="vm-move"))
    os.kill(pid, signal.SIGSTOP)
    with n1.popen(["virsh", "-q", "-c", "qemu:///system", "managedsave", "saved"]) as save, ThreadPoolExecutor() as threads:
        try:
            await_job(n2, "save")
            move = threads.submit(n2.cli, "vm", "migrate", "saved", check=False)
            wait_for(lambda: len(noted(n2, "request", verb="vm-move")) > requests, "the daemon has the request", 30, 0.05)
        finally:
            os.kill(pid, signal.SIGCONT)
    assert save.returncode == 0
    assert move.result().returncode == 1
    assert_stays(lambda: not n1.hypervisor.processes() and not n2.hypervisor.processes(), "the VM does not boot", 6)
    assert "`virsh start saved` continues with it" in assert_refused(n2, "vm", "start", "saved")
    n1.hypervisor.virsh("start", "saved")
    assert "restored" in reason(n1, "saved")


def test_a_long_snapshot_is_no_failure_and_a_drain_waits_for_it(made):
    n1, n2 = made.on
    pid = start_on_n1(made, "big")
    script = f"for each in $(seq 300); do test -e {ENOUGH} || virsh -q -c qemu:///system snapshot-create-as big s$each; done"
    with n1.popen(["sh", "-ec", script]) as snapshots, ThreadPoolExecutor() as threads:
        try:
            wait_for(lambda: held_in_a_snapshot(n1, "big", pid), "a snapshot takes long", 120, 0.03)
            wait_for(lambda: vm_record(n2, "big")["pause"] == "busy", "the other node knows why the VM is suspended")
            assert_unharmed(n1, "big", pid)
            drain = threads.submit(n2.cli, "drain", "n1", timeout=120)
            wait_for(lambda: noted(n1, "vm-not-moved", vm="big") or drain.done(), "the drain waits for the VM")
        finally:
            n1.path(ENOUGH).touch()
            os.kill(pid, signal.SIGCONT)
        drain.result()
    n2.cli("maintenance", "n1", "off")
    assert snapshots.returncode == 0
    assert n2.hypervisor.states()["big"] == "running"
    assert "s1" in wait_for(lambda: n2.hypervisor.virsh("snapshot-list", "big", "--name").split(), "its snapshots follow")
