"""A guest survives with corolistener what it survives under plain libvirt.

The same migrations and mishaps are played on hosts without corolistener, and in a cluster with `virsh migrate` and with
`vm migrate`. With `-s`, the test prints the boots and the last state of each guest.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time

import pytest

from lab.cluster import Cluster
from lab.install.test_everyday import shell
from lab.machine import SHARED
from lab.node import daemon_argv
from lab.stories import noted
from lab.vm_stories import cared_for, vms
from lab.vms.test_migrations_end import job
from lab.vms.test_user_migrations import COCKPIT, FENCING, MEMORY, SLOW, TIMERS, await_label, hurry, shown, words
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
OUTAGE_S = 12
"""Longer than the lease, so the cluster suspends the guest."""


class Guest:
    """A VM that runs on n2, and migrates to n3. `way` is plain, virsh or ours."""

    def __init__(self, cluster, way, name):
        self.cluster = cluster
        self.way = way
        self.name = name
        self.source = cluster.node(2)
        self.target = cluster.node(3)
        cluster.storage.create_image(name)
        if way == "plain":  # libvirt does not know that the directory is shared, so the source gives the image to root
            cluster.storage.image(name).chmod(0o666)
        self.source.hypervisor.define(name)
        self.source.hypervisor.virsh("start", name)
        wait_for(lambda: cluster.storage.counts(name).starts, f"{name} has booted")
        if way != "plain":
            cared_for(cluster.nodes, name)
            await_label(self.source, name)

    def begin(self):
        ours = daemon_argv("vm", "migrate", self.name, "--to", self.target.name)
        argv = ours if self.way == "ours" else ["virsh", *words(self.target, COCKPIT, self.name)]
        return self.source.popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def migrate(self):
        return self.begin().wait(120)

    def turn_round(self):
        self.settle()
        self.source, self.target = self.target, self.source

    def pause(self):
        self.source.hypervisor.virsh("suspend", self.name)
        if self.way != "plain":
            wait_for(lambda: shown(self.source, self.name)["pause"] == "user", "the cluster knows the pause")

    @contextlib.contextmanager
    def half_way(self):
        shell(self.source)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
        client = self.begin()
        try:
            wait_for(lambda: job(self.source, self.name, "Iteration"), "memory is being sent", 60, 0.3)
            yield
            hurry(self.source)
            client.wait(120)
        finally:
            client.kill()

    @contextlib.contextmanager
    def read_only(self):
        image = f"{SHARED}/{self.name}.img"
        shell(self.target)(f"mount --bind --read-only {image} {image}")
        yield
        shell(self.target)(f"umount --lazy {image}")

    def states(self):
        found = (node.hypervisor.states().get(self.name, "shut off") for node in (self.source, self.target))
        return [each for each in found if each != "shut off"]

    def is_settled(self):
        if self.way == "plain":
            return len(self.states()) < 2
        vm = shown(self.source, self.name)
        return vm.get("to", 0) is None and (vm["state"] == "running" or vm["pause"] == "user" or not vm["on"])

    def settle(self):
        wait_for(self.is_settled, f"the move of {self.name} has ended", 90, 0.5)

    def fate(self):
        """Return the guest's boots and its state."""
        self.settle()
        if self.states() == ["running"]:
            before = self.cluster.storage.counts(self.name).count
            wait_for(lambda: self.cluster.storage.counts(self.name).count != before, f"{self.name} writes")
        return self.cluster.storage.counts(self.name).starts, " ".join(self.states()) or "off"

    def end(self):
        for node in (self.source, self.target):
            node.hypervisor.ask("destroy", self.name)


def nothing_happens(guest):
    assert guest.migrate() == 0


def it_is_paused(guest):
    guest.pause()
    assert guest.migrate() == 0
    assert guest.target.hypervisor.states()[guest.name] == "paused"


def it_is_resumed_after_a_paused_migration(guest):
    it_is_paused(guest)
    guest.target.hypervisor.virsh("resume", guest.name)
    wait_for(lambda: guest.way == "plain" or shown(guest.target, guest.name)["state"] == "running", "the cluster knows it")


def it_migrates_twice_while_paused(guest):
    it_is_paused(guest)
    guest.turn_round()
    guest.migrate()


def its_user_pauses_it_at_once(guest):
    assert guest.migrate() == 0
    guest.target.hypervisor.virsh("suspend", guest.name)
    wait_for(lambda: guest.way == "plain" or shown(guest.target, guest.name)["pause"] == "user", "the cluster knows it")


def its_user_destroys_it_at_once(guest):
    assert guest.migrate() == 0
    guest.target.hypervisor.virsh("destroy", guest.name)
    wait_for(lambda: guest.way == "plain" or not shown(guest.target, guest.name)["on"], "the cluster knows it")


def the_target_cannot_write(guest):
    with guest.read_only():
        assert guest.migrate() != 0


def the_job_is_aborted(guest):
    with guest.half_way():
        guest.source.hypervisor.virsh("domjobabort", guest.name)


def the_targets_qemu_dies(guest):
    with guest.half_way():
        os.kill(guest.target.hypervisor.processes()[guest.name], signal.SIGKILL)


def the_switch_reboots(guest):
    with guest.half_way():
        guest.cluster.cut()
        time.sleep(OUTAGE_S)
        guest.cluster.heal()


MISHAPS = (
    nothing_happens,
    it_is_paused,
    it_is_resumed_after_a_paused_migration,
    it_migrates_twice_while_paused,
    its_user_pauses_it_at_once,
    its_user_destroys_it_at_once,
    the_target_cannot_write,
    the_job_is_aborted,
    the_targets_qemu_dies,
    the_switch_reboots,
)


def fates(cluster, way):
    found = {}
    for number, mishap in enumerate(MISHAPS):
        guest = Guest(cluster, way, f"{way}{number}")
        mishap(guest)
        found[mishap] = guest.fate()
        print(f"{way:6} {mishap.__name__:40} boots={found[mishap][0]} {found[mishap][1]}", flush=True)
        guest.end()
    return found


@pytest.fixture(scope="module")
def plain():
    with Cluster((2, 3), hypervisor=True, hook=False) as cluster:
        cluster.start_hypervisors()
        return fates(cluster, "plain")


@pytest.mark.parametrize("way", ["virsh", "ours"])
def test_no_guest_is_worse_off(plain, way):
    """QEMU before 10.0 aborts in the second migration of a paused guest. The cluster refuses that migration."""
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        assert fates(made.cluster, way) == plain | {it_migrates_twice_while_paused: (1, "paused")}


def test_a_users_guest_goes_on_if_the_target_fails_to_resume_it():
    """The image becomes read-only after the target's check."""
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        guest = Guest(made.cluster, "virsh", "web")
        image = f"{SHARED}/web.img"
        with guest.half_way():
            inside = ["nsenter", "--mount", "--pid", "--target", str(guest.target.hypervisor.processes()["web"])]
            subprocess.run([*inside, "mount", "--no-mtab", "--bind", "--read-only", image, image], check=True)
        assert guest.fate() == (1, "running")
        assert "web" in guest.source.hypervisor.running()


KILL = """
from corolistener.effects.vm import jobs
from corolistener.effects.vm.drivers import leftovers
(uuid,) = leftovers.processes()
print(leftovers.kill_at_once(uuid, lambda: jobs.awaits_finish("web")))
"""


def test_libvirt_shows_whether_a_killed_instance_was_never_resumed():
    """The cluster kills an instance in this way if it has a mirror."""

    def kill(node):
        return node.popen([sys.executable, "-c", KILL], stdout=subprocess.PIPE, text=True).communicate(timeout=60)[0].strip()

    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        guest = Guest(made.cluster, "virsh", "web")
        with guest.half_way():
            assert kill(guest.target) == "True"
        assert guest.fate() == (1, "running")
        assert guest.migrate() == 0
        guest.settle()
        assert kill(guest.target) == "False"


def test_two_vms_that_must_be_together_are_sent_side_by_side():
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        guests = [Guest(made.cluster, "virsh", name) for name in ("web", "db")]
        made.node(1).cli("vm", "set", "web", "db", "--together", "pair")
        wait_for(lambda: all(shown(made.node(1), each.name)["together"] for each in guests), "the rule is in the ledger")
        assert [client.wait(120) for client in [each.begin() for each in guests]] == [0, 0]
        assert [each.fate() for each in guests] == [(1, "running")] * 2
        assert made.node(3).hypervisor.running() == {"web", "db"}
        assert not any(noted(node, "vm-failed") for node in made.on)
