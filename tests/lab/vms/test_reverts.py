"""A revert to a snapshot is one job: the VM stays on, and ends as its user has asked."""

import re
import sys

import pytest

from corolistener.cli.checks import locks
from corolistener.effects.vm.domain_xml import canonical_definition, definition_checksum
from lab import long_jobs
from lab.machine import SHARED
from lab.stories import noted, status
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.vms.common import await_mature_daemon, restart_daemon, vm_record
from lab.vms.test_pauses import reason
from lab.waiting import assert_stays, wait_for

pytestmark = pytest.mark.long


@pytest.fixture
def made(machine_can):
    with vms(3, verdict=False, conf=encrypted_conf, timers={"token": 3000, "coefficient": 0}) as cluster:
        cluster.witness.stop()  # it reads only raw images
        long_jobs.start(cluster, cluster.node(3), "db")
        cluster.cared_for("db")
        wait_for(lambda: label(cluster.node(3)), "it has a label")
        cluster.node(3).hypervisor.virsh("snapshot-create-as", "db", "live")
        await_mature_daemon(cluster.node(3))
        yield cluster


def row(node):
    return vm_record(node, "db")


def label(node):
    found = re.search("<corocopy:copy ([^>]*)", node.hypervisor.virsh("dumpxml", "db"))
    return dict(re.findall(r'(\w+)="([^"]*)"', found[1])) if found else {}


def operations(node):
    return [line for code in ("vm-started", "vm-stopped", "vm-resumed") for line in noted(node, code)]


def assert_ends(node, state):
    own = {"id": node.hypervisor.virsh("domid", "db").strip(), "generation": str(row(node)["generation"])}
    wait_for(lambda: own.items() <= label(node).items(), "the new instance has its own label")
    wanted = {"state": "suspended", "pause": "user"} if state == "paused" else {"state": "running"}
    wait_for(lambda: wanted.items() <= row(node).items(), f"it is shown as {state}")
    assert_stays(lambda: reason(node, "db").startswith(state) and row(node)["on"], f"it stays {state}", 1)
    assert node.run([sys.executable, "-c", locks.ASK, f"{SHARED}/db.qcow2"]).stdout == "locked\n"


def begin_revert(node, words):
    revert = long_jobs.begin(node, "db", f"snapshot-revert db {words}")
    wait_for(lambda: row(node)["pause"] == "busy", "the revert is known")
    return revert


@pytest.mark.quiet("vm-paused")
def test_every_kind_of_revert_on_another_node_and_in_a_later_generation(made):
    _, n2, n3 = made.on
    n3.hypervisor.virsh("suspend db; snapshot-create-as db paused; destroy db; snapshot-create-as db offline")
    wait_for(lambda: not row(n2)["on"], "it is off")
    n2.cli("vm", "start", "db", "--on", "n2")
    wait_for(lambda: "offline" in n2.hypervisor.virsh("snapshot-list", "db"), "the snapshots have followed")
    before = operations(n2)
    for words, state in {
        "live": "running",
        "live --paused": "paused",
        "paused --running": "running",
        "paused": "paused",
        "offline --running": "running",
        "offline --paused": "paused",
    }.items():
        n2.hypervisor.virsh(f"snapshot-revert db {words} --force")
        assert_ends(n2, state)
    n2.hypervisor.virsh("snapshot-revert db offline")
    wait_for(lambda: not row(n2)["on"], "it is off, like its snapshot")
    n2.hypervisor.virsh("snapshot-revert db live")
    assert_ends(n2, "running")

    with begin_revert(n2, "live --paused") as revert:
        assert [each for each in status(n2)["problems"] if each["code"].startswith("vms-")] == []
        long_jobs.hurry(n2, "db")
    assert revert.returncode == 0
    assert_ends(n2, "paused")
    assert operations(n2) == before
    n2.cli("vm", "start", "db")
    assert_ends(n2, "running")


def test_the_memory_of_an_old_snapshot_outlasts_a_short_outage_and_the_daemon(made):
    n3 = made.node(3)
    n3.hypervisor.virsh("suspend", "db")
    wait_for(lambda: label(n3).get("suspended") == "user", "the label has the pause")
    n3.hypervisor.virsh("snapshot-create-as", "db", "paused")
    n3.cli("vm", "stop", "db", "--force")
    n3.cli("vm", "start", "db", "--on", "n3")
    with begin_revert(n3, "paused --running"):
        made.cluster.cut()
        wait_for(lambda: noted(n3, "lease-ended"), "the lease ends")
        long_jobs.hurry(n3, "db")
    processes = n3.hypervisor.processes()
    wait_for(lambda: noted(n3, "vm-suspended"), "the node suspends it")
    assert "suspended" not in label(n3)
    made.cluster.heal()
    assert_ends(n3, "running")
    assert n3.hypervisor.processes() == processes

    n1 = made.node(1)
    n3.cli("vm", "set", "db", "--priority", "7")
    xml = n3.hypervisor.virsh("dumpxml", "db", "--inactive", "--security-info")
    definition = definition_checksum(canonical_definition(xml))
    wait_for(lambda: row(n1)["definition"] == definition, "the ledger has the rule")
    before = operations(n3)
    with begin_revert(n3, "live --paused") as revert:
        restart_daemon(made, n3)
        assert_stays(lambda: "starting up" in reason(n3, "db"), "the revert goes on", 3)
        assert row(n1)["definition"] == definition
        long_jobs.hurry(n3, "db")
    assert revert.returncode == 0
    assert_ends(n3, "paused")
    assert operations(n3) == before
    wait_for(lambda: row(n1)["priority"] == 7, "the rule is restored")
