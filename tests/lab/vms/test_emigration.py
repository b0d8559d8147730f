"""Migrations to a host that has libvirt and the share, but is no member."""

import re
import signal

import pytest

from corolistener.effects.vm.jobs import OWN
from lab.fencing.test_drift import await_tie
from lab.fencing.test_hold import holds
from lab.install.test_everyday import shell_on
from lab.stories import noted
from lab.uefi_guest import TPM, allow_tpms
from lab.vm_stories import vms
from lab.vms import last_answer
from lab.vms.common import (
    CALM,
    delete_vms,
    start_defined,
    vm_record,
    with_devices,
)
from lab.vms.migrations import (
    COCKPIT,
    VIRT_MANAGER,
    await_label,
    half_way,
    job_number,
    slow_down,
    start_on_n2,
    unthrottle,
    virsh_words,
)
from lab.vms.test_belongings import furnish, tpm_key
from lab.vms.test_last_answer import start_relay
from lab.waiting import wait_for

pytestmark = [pytest.mark.usefixtures("machine_can"), pytest.mark.long]
CLUSTER = {"dogs": True, "timers": CALM, "fencing": {"watchdog_timeout_ms": 20_000}, "disk_faults": False, "before": furnish}


def add_outsider(made):
    made.cluster.hook = False
    node = made.cluster.add_node(4)
    allow_tpms(node)
    node.hypervisor.start()
    return node


@pytest.fixture(scope="module")
def module_outsider(module_cluster):
    """As a station it ends with the cluster, but is not taken for a member."""
    node = add_outsider(module_cluster)
    module_cluster.cluster.nodes.remove(node)
    module_cluster.cluster.stations.append(node)
    return node


@pytest.fixture
def other(made, module_outsider):
    yield module_outsider
    delete_vms(module_outsider, *module_outsider.hypervisor.states())


def migrate(source, to, options, name):
    source.hypervisor.virsh(*virsh_words(to, options, name), timeout=120)


def assert_has_left(made, name):
    wait_for(lambda: vm_record(made.node(1), name).get("left"), f"{name} has left", 60, 0.2)
    assert not any(name in node.hypervisor.processes() for node in made.on)
    assert made.witness.starts(name) == 1


def await_protection(made, node, name):
    wanted = {"node": node.nodeid, "state": "running", "on": True, "advice": ""}
    wait_for(lambda: wanted.items() <= vm_record(made.node(1), name).items(), f"{name} is protected on {node.name}", 60, 0.2)


def lose_daemon(master, node):
    """Kill the node's daemon for good, and wait until its keeper holds the VMs."""
    before = len(noted(master, "node-held"))
    node.stop("daemon", signal.SIGKILL)
    wait_for(lambda: len(noted(master, "node-held")) > before, f"{node.name} is held")


def test_a_vm_leaves_and_returns_with_its_tpm(made, other):
    n1, n2, n3 = made.on
    start_defined(made, n2, "web", with_devices("web", TPM))
    await_label(n2, "web")
    key = tpm_key(n2, "web")
    migrate(n2, other, VIRT_MANAGER, "web")
    assert_has_left(made, "web")
    for command in ("vm start web", "vm list", "status"):
        done = n1.cli(*command.split(), check=False)
        assert "has left the cluster" in " ".join((done.stdout + done.stderr).split())

    migrate(other, n3, COCKPIT, "web")
    await_protection(made, n3, "web")
    assert tpm_key(n3, "web") == key
    migrate(n3, other, "", "web")
    assert_has_left(made, "web")
    assert "has left the cluster" in n3.hypervisor.ask("start", "web").stderr
    assert not any(noted(node, "vm-migration-aborted", vm="web") for node in (n2, n3))

    other.hypervisor.virsh("destroy", "web")
    n1.cli("vm", "start", "web", "--force")
    await_protection(made, n3, "web")


def test_a_crash_half_way_is_no_departure_and_libvirt_shows_the_options_of_a_move(made, other):
    n1, n2, n3 = made.on
    start_on_n2(made, "db")
    with half_way(n2, other, "--p2p", "db"):
        wait_for(lambda: "migrating out" in vm_record(n1, "db")["advice"], "the ledger has the mark", 60, 0.2)
        shell_on(n2)("kill -KILL $(cat /run/libvirt/qemu/db.pid)")
        unthrottle(n2)
        wait_for(lambda: made.witness.starts("db") == 2, "db boots again", 60)
    await_protection(made, n2, "db")
    wait_for(lambda: not other.hypervisor.processes(), "the target has given up")

    slow_down(n2)
    n1.cli("vm", "migrate", "db", "--to", "n3", "--no-wait")
    wait_for(lambda: job_number(n2, "db", "Iteration"), "memory is being sent", 60, 0.3)
    flags = re.search(r"async='migration out'.* flags='(\w+)'", n2.path("/run/libvirt/qemu/db.xml").read_text())
    unthrottle(n2)
    assert int(flags[1], 16) & OWN == OWN
    await_protection(made, n3, "db")


def test_an_instance_without_a_label_leaves_while_the_daemon_is_stopped(made, other):
    """A disarmed node labels no instance."""
    n1, n2, _ = made.on
    start_on_n2(made, "bare")
    n1.cli("disarm", "--reason", "work")
    shell_on(n2)("kill -KILL $(cat /run/libvirt/qemu/bare.pid)")
    wait_for(lambda: "shut off" in n2.hypervisor.virsh("domstate", "bare"), "libvirt has noticed the crash")
    n2.hypervisor.virsh("start", "bare")
    wait_for(lambda: made.witness.starts("bare") == 2, "it has booted again")
    n2.stop_daemon()
    migrate(n2, other, "", "bare")
    n2.start_daemon(supervised=True)
    wait_for(lambda: made.capable(n2), "the daemon of n2 works")
    n1.cli("arm")
    wait_for(lambda: vm_record(n1, "bare")["left"] or n2.hypervisor.processes(), "the cluster has decided", 60, 0.2)
    assert not n2.hypervisor.processes()


def test_a_source_that_has_missed_the_answer_without_a_daemon_is_not_resumed(made, other):
    """The client ends before it can tell the source the result."""
    n1, n2, _ = made.on
    start_on_n2(made, "mail")
    wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
    start_relay(other, instead="sleep 60")
    lose_daemon(n1, n2)
    where = f"qemu+tcp://{other.address}:{last_answer.PORT}/system tcp://{other.address}"
    shell_on(n2)(f"virsh migrate --live --unsafe mail {where} >/dev/null 2>&1 & echo $! >/tmp/client")
    made.witness.await_running("mail", other)
    shell_on(n2)("kill -KILL $(cat /tmp/client)")
    wait_for(lambda: "None" in n2.hypervisor.virsh("domjobinfo", "mail"), "libvirt has given up")
    await_tie(n1, "mail")
    n2.start_daemon(supervised=True)
    wait_for(lambda: "may have left" in vm_record(n1, "mail")["advice"], "the ledger has the mark", 60, 0.2)
    assert "paused" in n2.hypervisor.virsh("domstate", "mail")


def test_vms_leave_a_held_host_which_then_reboots(made, other):
    n1, n2, _ = made.on
    start_on_n2(made, "lasting")
    start_on_n2(made, "brief", transient=True)
    start_on_n2(made, "crashes")
    wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
    lose_daemon(n1, n2)
    migrate(n2, other, "", "lasting")
    migrate(n2, other, "--p2p", "brief")
    n2.hypervisor.virsh("destroy", "crashes")
    await_tie(n1, "lasting")
    await_tie(n1, "brief")

    n2.power_off()
    wait_for(lambda: made.witness.starts("crashes") == 2, "the other VM boots again", 90)
    made.power.switch_on(n2)
    assert_has_left(made, "lasting")
    assert_has_left(made, "brief")
    n1.cli("vm", "forget", "brief")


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


def test_the_new_host_joins_with_the_vm_and_its_overlay():
    with vms(timers=CALM, disk_faults=False) as made:
        n1, n2, _ = made.on
        start_on_n2(made, "web")
        new = add_outsider(made)
        migrate(n2, new, COCKPIT, "web")
        wait_for(lambda: vm_record(n1, "web")["left"], "web has left", 60, 0.2)
        new.hypervisor.virsh("snapshot-create-as", "web", "nightly", "--disk-only")
        made.witness.stop()  # it reads the image, which the guest no longer writes
        process = new.hypervisor.processes()["web"]

        join(n1, new)
        wait_for(lambda: 'generation="2"' in new.hypervisor.virsh("dumpxml", "web").replace("'", '"'), "web has its new label")
        await_protection(made, new, "web")
        assert new.hypervisor.processes()["web"] == process
        assert not noted(new, "vm-rogue")
        assert not noted(n1, "vm-frozen")

        n1.cli("vm", "stop", "web", "--force", timeout=60)
        n1.cli("vm", "start", "web", "--on", n2.name, timeout=60)
        assert "web.nightly" in n2.hypervisor.virsh("domblklist", "web")
        assert "nightly" in n2.hypervisor.virsh("snapshot-list", "web")
