"""Migrations that a user begins through libvirt."""

import itertools

import pytest
from unit.effects.vm.drivers.test_qemu_tls import certify

from lab.machine import SHARED, LabError
from lab.stories import assert_refused, noted
from lab.vm_stories import vms
from lab.vms.common import (
    CALM,
    restart_daemon,
    vm_record,
)
from lab.vms.migrations import (
    COCKPIT,
    FENCING,
    VIRT_MANAGER,
    assert_ends_on,
    await_label,
    half_way,
    migrate,
    refusal,
    start_on_n2,
    unthrottle,
    virsh_words,
)
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
CLUSTER = {"timers": CALM, "fencing": FENCING, "disk_faults": False}


def migrate_as_cockpit_does(source, name):
    """Cockpit calls libvirt-dbus. The target is n3."""
    path = "/org/libvirt/QEMU/domain/_" + source.hypervisor.virsh("domuuid", name).strip().replace("-", "_")
    flags = 1 | 2 | 8 | 16 | 512  # live, p2p, persistent, undefinesource, unsafe
    call = f"org.libvirt {path} org.libvirt.Domain MigrateToURI3 'sa{{sv}}u' qemu+tcp://n3/system 0 {flags}"
    script = f"""
        export DBUS_SYSTEM_BUS_ADDRESS=$DBUS_SESSION_BUS_ADDRESS
        libvirt-dbus --system & trap "kill $!" EXIT
        for _ in $(seq 100); do busctl list --acquired | grep -q org.libvirt && break; sleep 0.1; done
        busctl --timeout=120 call {call}
    """
    source.run(["dbus-run-session", "sh", "-ec", script], timeout=150)


def test_the_options_of_all_clients(made):
    n1, n2, n3 = made.on
    start_on_n2(made, "app")
    ways = itertools.cycle([(n2, n3), (n3, n2)])
    for options, (source, to) in zip((VIRT_MANAGER, "--auto-converge"), ways, strict=False):
        migrate(source, to, options, "app")
        assert to.hypervisor.virsh("list", "--persistent", "--name").split() == ["app"]
        wait_for(lambda source=source: not source.hypervisor.states(), "the source has no definition")
    for options in ("--copy-storage-all", "--copy-storage-inc", "--postcopy", "--dname www"):
        assert f"cannot follow a migration with {options.split()[0]}" in refusal(n2, n3, options, "app")
    n2.path("/tmp/other.xml").write_text(n2.hypervisor.virsh("dumpxml", "--inactive", "--migratable", "app"))
    assert "lacks the cluster's metadata" in refusal(n2, n3, "--xml /tmp/other.xml", "app")
    n1.cli("maintenance", "n1", "on")
    try:
        assert "takes no VMs" in refusal(n2, n1, "", "app")
    finally:
        n1.cli("maintenance", "n1", "off")
    try:
        migrate_as_cockpit_does(n2, "app")
    except LabError as error:  # the master took the refused job for this one; limits.md says to repeat the command
        if "it was interrupted" not in str(error):
            raise
        wait_for(lambda: any(noted(node, "vm-not-moved", vm="app") for node in made.on), "the move has ended")
        migrate_as_cockpit_does(n2, "app")
    assert_ends_on(made, "app", [n3], boots=1)

    start_on_n2(made, "passing", transient=True)
    migrate(n2, n3, "", "passing")
    assert n3.hypervisor.virsh("list", "--transient", "--name").split() == ["passing"]
    migrate(n3, n2, COCKPIT, "passing")
    wait_for(lambda: "generation=" not in n2.hypervisor.virsh("dumpxml", "--inactive", "passing"), "no label is defined")
    await_label(n2, "passing")
    for node, name in itertools.product(made.on, ("app", "passing")):
        assert not any(noted(node, code, vm=name) for code in ("vm-failed", "vm-rogue", "vm-crashed"))


def test_a_target_that_cannot_write_refuses_before_the_guest_is_paused(made):
    """From Debian 13 on, QEMU opens a raw disk for writing at its start, and so refuses before the hook can."""
    n1, n2, n3 = made.on
    image = f"{SHARED}/db.img"
    start_on_n2(made, "db")
    process = n2.hypervisor.processes()["db"]
    n3.run(["mount", "--bind", "--read-only", image, image])
    said = assert_refused(n1, "vm", "migrate", "db", "--to", "n3")
    why = f"Could not open '{image}': Read-only file system"
    if why not in said:
        why = f"db does not migrate to n3: QEMU cannot write to {image} there: "
        assert why in said
        assert f"`umount {image}`" in said
    wait_for(lambda: why in n2.hypervisor.ask(*virsh_words(n3, "--p2p", "db")).stderr, "virsh shows why")
    wait_for(lambda: "db" not in n3.hypervisor.processes(), "the target has ended")
    assert made.runs_on("db", n2).hypervisor.processes()["db"] == process
    assert "--suspend" in n2.hypervisor.ask(*virsh_words(n3, "--p2p --suspend", "db")).stderr
    assert any("--suspend" in line for line in noted(n3, "vm-start-refused", vm="db", operation="migrate"))

    n3.run(["umount", image])
    wait_for(lambda: n1.cli("vm", "migrate", "db", "--to", "n3", check=False).returncode == 0, "it migrates")
    assert_ends_on(made, "db", [n3], boots=1)


def test_a_migration_ends_with_its_client_or_a_cancel_but_outlasts_both_daemons(made):
    n1, n2, n3 = made.on
    start_on_n2(made, "slow")
    with half_way(n2, n3, VIRT_MANAGER, "slow") as client:
        client.kill()
        wait_for(lambda: noted(n1, "vm-not-moved", vm="slow"), "the move ends", 90)
    wait_for(lambda: not n3.hypervisor.states(), "the target has no definition")
    with half_way(n2, n3, COCKPIT, "slow"):
        n1.cli("vm", "migrate", "slow", "--cancel")

    with half_way(n2, n3, VIRT_MANAGER, "slow") as client:
        for node in (n2, n3):
            restart_daemon(made, node)
        unthrottle(n2)
        assert client.wait(60) == 0
    assert_ends_on(made, "slow", [n3], boots=1)


def test_the_vm_keeps_its_definition_and_fails_over(made):
    n1, n2, n3 = made.on
    start_on_n2(made, "web")
    n3.hypervisor.define("web", n2.hypervisor.virsh("dumpxml", "--inactive", "web"))
    n1.cli("vm", "set", "web", "--priority", "7")
    n2.hypervisor.virsh("desc", "web", "--config", "for the next start")
    assert "cannot follow a migration with --suspend" in refusal(n2, n3, "--suspend", "web")
    migrate(n2, n3, "", "web")
    assert "for the next start" in n3.hypervisor.virsh("desc", "web", "--config")
    assert_ends_on(made, "web", [n3], boots=1)
    wait_for(lambda: not n2.hypervisor.states(), "the source has no definition")

    n3.power_off()
    made.runs_on("web", n1, n2)
    assert vm_record(n1, "web")["priority"] == 7


def test_the_target_is_lost_before_its_daemon_has_seen_the_arrival(made):
    """The guest has run on a held node, so the VM waits for that node or for `--force` (safety rule 51)."""
    n1, n2, n3 = made.on
    start_on_n2(made, "unseen")
    with half_way(n2, n3, VIRT_MANAGER, "unseen") as client:
        n3.pause_daemon()
        unthrottle(n2)
        assert client.wait(60) == 0
    wait_for(lambda: "hold" in vm_record(n1, "unseen")["bound"], "the keeper has reported the arrival", every=0.2)
    n3.ip("rule add ipproto udp dport 5405 blackhole")
    wait_for(lambda: noted(n1, "vm-owed", vm="unseen") and not n3.on, "the target is fenced", every=0.2)
    assert not made.witness.running_on("unseen")
    n1.cli("vm", "start", "unseen", "--force")
    assert_ends_on(made, "unseen", [n1, n2], boots=2)


def test_memory_does_not_travel_unencrypted(tmp_path):
    """libvirt's own connection is plain TCP here, so a tunnel encrypts nothing."""
    with vms(2, **CLUSTER, vms={"migrate_tls": True}) as made:
        n1, n2 = made.cluster.nodes
        certify([n1, n2], tmp_path)
        start_on_n2(made, "web")
        for options in ("", COCKPIT):
            line = refusal(n2, n1, options, "web")
            assert "unencrypted" in line
            assert "migrate_tls" not in line
        assert "unencrypted" in n2.hypervisor.ask(*virsh_words(n1, "--p2p --tunnelled", "web")[:-1], timeout=120).stderr
        migrate(n2, n1, "--tls", "web")
        assert_ends_on(made, "web", [n1], boots=1)
