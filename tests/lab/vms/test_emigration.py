"""Migrations to a host that has libvirt and the share, but is no member. The images have no locks."""

import contextlib
import re
import subprocess
from pathlib import Path

import pytest

from corolistener.effects.vm.jobs import OWN
from lab.fencing import test_drift as drift
from lab.fencing.test_hold import FENCING, holds, lose_daemons
from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell
from lab.stories import noted
from lab.uefi_guest import with_uefi
from lab.vm_stories import vms
from lab.vms import last_answer
from lab.vms import test_belongings as belongings
from lab.vms.test_belongings import shown
from lab.vms.test_user_migrations import COCKPIT, MEMORY, SLOW, TIMERS, VIRT_MANAGER, await_label, hurry, site, start, words
from lab.waiting import wait_for

pytestmark = [pytest.mark.usefixtures("machine_can"), pytest.mark.long]


def outsider(made, furnish=lambda node: None):
    made.cluster.hook = False
    node = made.cluster.add_node(4)
    furnish(node)
    node.hypervisor.start()
    return node


def migrate(source, to, options="", name="web"):
    source.hypervisor.virsh(*words(to, options, name), timeout=120)


def has_left(made, name="web"):
    wait_for(lambda: shown(made.node(1), name)["left"], f"{name} has left", 60, 0.5)
    assert not any(name in made.node(number).hypervisor.processes() for number in (1, 2, 3))
    assert made.witness.starts(name) == 1


def is_protected(made, node, name="web"):
    def runs():
        vm = shown(made.node(1), name)
        return (vm["node"], vm["state"], vm["on"], vm["advice"]) == (node.nodeid, "running", True, "")

    wait_for(runs, f"{name} is protected on {node.name}", 60, 0.5)


@contextlib.contextmanager
def half_way(made, to, options=""):
    n2 = made.node(2)
    shell(n2)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
    client = n2.popen(["virsh", *words(to, options)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for(lambda: "migrating out" in shown(made.node(1), "web")["advice"], "the ledger has the mark", 60, 0.5)
        yield
    finally:
        client.kill()
        client.wait(30)


def test_a_vm_leaves_and_returns():
    with site() as made:
        n1, n2, n3 = made.on
        other = outsider(made)
        migrate(n2, other)
        has_left(made)
        assert "has left the cluster" in n2.hypervisor.ask("start", "web").stderr
        for command in ("vm start web", "vm restart web", "vm relocate web", "vm list", "vm show web", "status"):
            done = n1.cli(*command.split(), check=False)
            assert "has left the cluster" in " ".join((done.stdout + done.stderr).split())
        for node, options in ((n2, VIRT_MANAGER), (n3, COCKPIT)):
            migrate(other, node, options)
            is_protected(made, node)
            migrate(node, other, options)
            has_left(made)
        assert not any(noted(node, "vm-migration-aborted") for node in (n2, n3))
        other.hypervisor.virsh("destroy", "web")
        n1.cli("vm", "start", "web", "--force")
        is_protected(made, n3)


def test_vms_leave_a_held_host_which_then_reboots():
    with vms(dogs=True, timers=TIMERS, fencing=FENCING | {"watchdog_timeout_ms": 20_000}, disk_faults=False) as made:
        n1, n2, _ = made.on
        start(made, "web")
        start(made, "brief", transient=True)
        start(made, "crashes")
        wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
        other = outsider(made)
        lose_daemons(n2)
        migrate(n2, other)
        migrate(n2, other, "--p2p", "brief")
        n2.hypervisor.virsh("destroy", "crashes")
        drift.await_tie(n1, "web")
        drift.await_tie(n1, "brief")
        n2.power_off()
        wait_for(lambda: made.witness.starts("crashes") == 2, "the other VM boots again", 90)
        n2.power_on(start=True)
        has_left(made)
        has_left(made, "brief")
        n1.cli("vm", "forget", "brief")


def test_an_instance_without_a_label_leaves_while_the_daemon_is_stopped() -> None:
    """A disarmed node labels no instance."""
    with site() as made:
        n1, n2, _ = made.on
        other = outsider(made)
        n1.cli("disarm", "--reason", "work")
        shell(n2)("kill -KILL $(cat /run/libvirt/qemu/web.pid)")
        wait_for(lambda: "shut off" in n2.hypervisor.virsh("domstate", "web"), "libvirt has noticed the crash")
        n2.hypervisor.virsh("start", "web")
        wait_for(lambda: made.witness.starts("web") == 2, "web has booted again")
        n2.stop_daemon()
        migrate(n2, other)
        n2.start_daemon()
        wait_for(lambda: made.capable(n2), "the daemon of n2 works")
        n1.cli("arm")
        wait_for(lambda: shown(n1, "web")["left"] or n2.hypervisor.processes(), "the cluster has decided", 60, 0.5)
        assert not n2.hypervisor.processes()


def test_the_migration_fails():
    with site() as made:
        n1, n2, n3 = made.on
        other = outsider(made)
        with half_way(made, other, "--p2p"):
            shell(n2)("kill -KILL $(cat /run/libvirt/qemu/web.pid)")
            hurry(n2)
            wait_for(lambda: made.witness.starts("web") == 2, "web boots again", 60)
        is_protected(made, n2)
        wait_for(lambda: not other.hypervisor.processes(), "the target has given up")
        with half_way(made, other):
            n2.power_off()
        wait_for(lambda: shown(n1, "web")["why"] == "may-have-left", "web waits", 60, 0.5)
        n1.cli("vm", "start", "web", "--force", timeout=120)
        wait_for(lambda: "web" in n1.hypervisor.processes() | n3.hypervisor.processes(), "web has failed over")


def test_variables_and_tpm_come_back():
    with vms(3, verdict=False, before=belongings.furnish, timers=TIMERS) as made:
        made.witness.stop()  # it reads only raw images
        n1, n2, n3 = made.on
        belongings.start(made, n2, "win", with_uefi(belongings.xml_of("win", memory_mib=128)))
        key = belongings.tpm_key(n2)
        other = outsider(made, belongings.allow_tpms)
        migrate(n2, other, VIRT_MANAGER, "win")
        wait_for(lambda: shown(n1, "win")["left"], "win has left", 60, 0.5)
        migrate(other, n3, VIRT_MANAGER, "win")
        is_protected(made, n3, "win")
        assert belongings.tpm_key(n3) == key


def test_a_migration_whose_mark_is_not_committed_is_aborted():
    with site() as made:
        n1, n2, n3 = made.on
        other = outsider(made)
        shell(n2)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
        n1.pause_daemon()
        client = n2.popen(["virsh", *words(other)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_for(lambda: noted(n2, "vm-migration-aborted"), "n2 aborts the migration", 60)
        hurry(n2)
        assert client.wait(60)
        n1.resume_daemon()
        wait_for(lambda: not other.hypervisor.processes(), "the target has given up")
        wait_for(lambda: not shown(n3, "web")["advice"], "web has no mark", 60, 0.5)
        assert made.witness.starts("web") == 1


def test_a_move_does_not_take_a_job_with_suspend_for_its_own():
    with site() as made:
        n1, n2, _ = made.on
        other = outsider(made)
        shell(n2)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
        n2.pause_daemon()
        n1.cli("vm", "migrate", "web", "--to", "n3", "--no-wait")
        client = n2.popen(["virsh", *words(other, "--p2p --suspend")], stdout=subprocess.DEVNULL)
        wait_for(lambda: other.hypervisor.processes(), "the target has accepted web")
        n2.resume_daemon()
        wait_for(lambda: "out of the cluster" in shown(n1, "web")["advice"], "the ledger has the mark", 20, 0.5)
        hurry(n2)
        assert client.wait(60) == 0
        has_left(made)


def test_a_source_that_has_missed_the_answer_without_a_daemon_is_not_resumed():
    """The client ends before it can tell the source the result."""
    with vms(dogs=True, timers=TIMERS, fencing=FENCING | {"watchdog_timeout_ms": 20_000}, disk_faults=False) as made:
        n1, n2, _ = made.on
        start(made, "web")
        wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
        other = outsider(made)
        other.popen(["python3", "-c", Path(last_answer.__file__).read_text(), "", "sleep 60"], stderr=subprocess.DEVNULL)
        lose_daemons(n2)
        where = [f"qemu+tcp://{other.address}:{last_answer.PORT}/system", f"tcp://{other.address}"]
        shell(n2)(f"virsh migrate --live --unsafe web {' '.join(where)} >/dev/null 2>&1 & echo $! >/tmp/client")
        made.witness.await_running("web", other)
        shell(n2)("kill -KILL $(cat /tmp/client)")
        wait_for(lambda: "None" in n2.hypervisor.virsh("domjobinfo", "web"), "libvirt has given up")
        drift.await_tie(n1, "web")
        n2.start_daemon()
        wait_for(lambda: "may have left" in shown(n1, "web")["advice"], "the ledger has the mark", 60, 0.5)
        assert "paused" in n2.hypervisor.virsh("domstate", "web")


def test_libvirt_shows_the_options_of_a_move():
    with site() as made:
        n1, n2, n3 = made.on
        shell(n2)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
        n1.cli("vm", "migrate", "web", "--to", "n3", "--no-wait")
        wait_for(lambda: "initiating migration" in n2.path("/var/log/libvirt/qemu/web.log").read_text(), "it transfers", 60)
        flags = re.search(r"async='migration out'.* flags='(\w+)'", n2.path("/run/libvirt/qemu/web.xml").read_text())
        assert int(flags[1], 16) & OWN == OWN
        hurry(n2)
        is_protected(made, n3)
        assert made.witness.starts("web") == 1


def join(member, new):
    """Do what `node add` and `join` do. The lab's nodes have no systemd."""
    token = member.cli("node", "add", new.address, "--id", str(new.nodeid), "--name", new.name).stdout.split()[-1]
    for path in ("/etc/corosync/corosync.conf", "/etc/corolistener/key"):
        new.path(path).unlink()
    new.cli("config", "pull", "--from", member.address, "--token", "-", input=token)
    new.cli("hooks", "install")
    new.hypervisor.restart()
    new.start_corosync()
    new.start_daemon(supervised=True)


@pytest.mark.parametrize("meanwhile", ["nothing", "boot", "pause"])
def test_the_new_host_joins_with_the_vm_and_its_overlay(meanwhile):
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        n1, n2, _ = made.on
        made.cluster.storage.create_image("web")
        n2.hypervisor.define("web", domain_xml("web"))
        n2.hypervisor.virsh("start", "web")
        await_label(n2, "web")
        new = outsider(made)
        migrate(n2, new, COCKPIT)
        wait_for(lambda: shown(n1, "web")["left"], "web has left", 60, 0.5)
        new.hypervisor.virsh("snapshot-create-as", "web", "nightly", "--disk-only")
        made.witness.stop()  # it reads the image, which the guest no longer writes
        for verb in {"nothing": (), "boot": ("destroy", "start"), "pause": ("suspend",)}[meanwhile]:
            new.hypervisor.virsh(verb, "web")
        process = new.hypervisor.processes()["web"]
        join(n1, new)
        wait_for(
            lambda: "generation='2'" in new.hypervisor.virsh("dumpxml", "web").replace('"', "'"), "web has its new label", 60
        )
        if meanwhile == "pause":
            assert new.hypervisor.virsh("domstate", "web").strip() == "paused"
            n1.cli("vm", "start", "web")
        is_protected(made, new)
        assert new.hypervisor.processes()["web"] == process
        assert not noted(new, "vm-rogue")
        assert not noted(n1, "vm-frozen")
        n1.cli("vm", "stop", "web", "--force", timeout=60)
        n1.cli("vm", "start", "web", "--on", n2.name, timeout=60)
        assert "web.nightly" in n2.hypervisor.virsh("domblklist", "web")
        assert "nightly" in n2.hypervisor.virsh("snapshot-list", "web")
