"""A busy VM is as safe as an idle one. Each fault hits a node that has a VM in each of libvirt's long jobs, named after it."""

import re
import subprocess
import time
from pathlib import Path

import pytest

from corolistener.effects.vm.hypervisor import LOOK_S
from lab import long_jobs
from lab.machine import SHARED
from lab.stories import noted
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.vms.common import fetch_vms, vm_record
from lab.waiting import assert_stays, wait_for

JOBS = {
    "snapshot": "snapshot-create-as snapshot nightly",
    "revert": "snapshot-revert revert good",
    "commit": "blockcommit commit hda --active --pivot --wait",
    "copy": f"blockcopy copy hda {SHARED}/copy.new --format qcow2 --transient-job --pivot --wait",
    "backup": "backup-begin backup",
    "save": f"save save {SHARED}/save.memory",
    "dump": f"dump dump {SHARED}/dump.core --memory-only",
}
PIVOTS = {"commit": "commit.base", "copy": "copy.new"}
BEGUN = re.compile("async='(snapshot|start|backup|save|dump)'|<blockjobs active='yes'")
"""Matches libvirt's status file of a VM in a job. virsh would wait for the job's end."""
FENCING = {"agent": None, "watchdog_timeout_ms": 30_000, "heartbeat_ms": 500, "grace_ms": 2000, "margin_ms": 1000}
OUTAGE_S = 3
"""How long the ring stays away after the lease has ended."""


class Busy:
    """`node` runs the jobs. `done`: those whose command has succeeded."""

    def __init__(self, made):
        self.made = made
        *self.others, self.node = made.cluster.nodes
        self.done = set()
        for name in JOBS:
            long_jobs.start(made, self.node, name)
        made.cared_for(*JOBS)
        self.node.hypervisor.virsh("snapshot-create-as", "revert", "good")
        self.processes = self.node.hypervisor.processes()
        self.commands = {name: long_jobs.begin(self.node, name, command) for name, command in JOBS.items()}
        wait_for(lambda: all(map(self.has_job, JOBS)), "all jobs have begun")
        wait_for(self._are_pauses_known, "the cluster knows the jobs that pause a guest")

    def _are_pauses_known(self):
        return all(vm_record(self.others[0], name)["pause"] == "busy" for name in ("snapshot", "revert", "save", "dump"))

    def has_job(self, name):
        try:
            return BEGUN.search(self.node.path(f"/run/libvirt/qemu/{name}.xml").read_text())
        except FileNotFoundError:
            return False

    def finish(self):
        for name in JOBS:
            long_jobs.hurry(self.node, name)
        for name, command in self.commands.items():
            said, _ = command.communicate(timeout=90)
            print(f"{name}: status {command.returncode}: {said.strip()[-200:]}")
            if not command.returncode:
                self.done.add(name)

    def astray(self, nodes):
        """Return the VMs that do not run once, on one of these nodes. A VM that was saved must be off instead."""
        states = {each["name"]: each["state"] for each in fetch_vms(self.others[0])["vms"]}
        listings = [node.hypervisor.ask("list", "--name", "--state-running") for node in nodes]  # libvirtd may be restarting
        running = [name for each in listings for name in each.stdout.split()]
        instances = [name for node in self.made.on for name in node.hypervisor.processes()]
        found = {name: (states.get(name), running.count(name), instances.count(name)) for name in JOBS}
        wanted = dict.fromkeys(JOBS, ("running", 1, 1))
        if "save" in self.done:
            wanted["save"] = ("none", 0, 0)
        return {name: found[name] for name in JOBS if found[name] != wanted[name]}

    def await_on(self, *nodes):
        try:
            wait_for(lambda: not self.astray(nodes), "each VM is where it belongs", 120, every=0.5)
        finally:
            print("astray:", self.astray(nodes))
        for node in nodes:
            for name in node.hypervisor.running():
                self._assert_disk(node, name)

    def _assert_disk(self, node, name):
        image = Path(node.hypervisor.virsh("domblklist", name).split()[1]).name
        pivoted = name in PIVOTS and name in self.done
        assert image == (PIVOTS[name] if pivoted else f"{name}.qcow2")
        share = self.made.cluster.storage.directory
        subprocess.run(["qemu-img", "convert", "-U", image, "read"], cwd=share, check=True)
        assert long_jobs.NOISE in (share / "read").read_bytes(), f"{name} has lost data"

    def assert_memory_kept(self):
        for name, pid in self.node.hypervisor.processes().items():
            assert name == "revert" or pid == self.processes[name], f"{name} has lost its memory"


@pytest.fixture
def busy(machine_can):
    timers = {"token": 3000, "coefficient": 0}
    with vms(verdict=False, dogs=True, conf=encrypted_conf, timers=timers, fencing=FENCING) as made:
        made.witness.stop()  # it reads only raw images
        yield Busy(made)


def test_a_short_outage(busy):
    busy.made.cluster.cut()
    wait_for(lambda: noted(busy.node, "lease-ended"), "the lease ends")
    time.sleep(OUTAGE_S)
    busy.made.cluster.heal()
    wait_for(lambda: busy.made.capable(busy.node), "the ring is back")
    busy.finish()
    busy.await_on(busy.node)
    busy.assert_memory_kept()


def test_a_restart_of_libvirtd(busy):
    """libvirt 9.0 may crash once more while it recovers the jobs. Right after an outage, it has also ended a VM then."""
    busy.node.hypervisor.kill()
    busy.node.hypervisor.restart()
    busy.finish()
    busy.await_on(busy.node)
    busy.assert_memory_kept()


@pytest.mark.quiet("vm-not-moved")
def test_the_jobs_outlast_the_daemons_reads_and_a_drain_waits_for_them(busy):
    busy.others[0].cli("drain", busy.node.name, "--no-wait")
    assert_stays(lambda: all(map(busy.has_job, JOBS)), "the jobs go on", LOOK_S + 2)
    busy.finish()
    assert busy.done == set(JOBS)
    busy.await_on(*busy.others)
    assert not any(noted(node, "vm-started") for node in busy.made.on), "a guest has lost its memory"


def test_the_death_of_the_node(busy):
    busy.node.power_off()
    wait_for(lambda: noted(busy.others[0], "left", node=busy.node.nodeid), "the node is missed")
    wait_for(lambda: busy.others[0].cli("fence", "--confirm", busy.node.name, check=False).returncode == 0, "it is confirmed")
    busy.await_on(*busy.others)
