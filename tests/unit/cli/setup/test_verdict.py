"""What `init` and `join` say about failover, and that each missing command exists."""

from dataclasses import replace

import pytest
from searches.sequences.reader import diagnosis_of

from corolistener.cli.checks import mirrors
from corolistener.cli.checks.findings import Found
from corolistener.cli.setup import verdict
from corolistener.client import connect
from corolistener.core.model.config import ProofKind
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.settings.schema import Agent, Disk, Fencing, Settings, Vms
from corolistener.sim.runs.script import Teller
from unit.daemon.simulated import simulated

READY = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/srv",)), disk=Disk(device="/srv/beats"))
HOST = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/dev/mirror",), mirror_group="vg0"))
VOTER = Settings(vms=Vms(enabled=False))
SOFT = "Software Watchdog is a software watchdog"
ADD_VMS = "init --vms qemu:///system --shared-storage DIRECTORY"


@pytest.mark.parametrize(
    ("changes", "watchdog_ms", "weak", "answer", "missing"),
    [
        ({}, 10_000, "", "yes, as soon as a second node with a watchdog", None),
        ({"vms": Vms()}, 10_000, "", "no, because the cluster manages no VMs", ADD_VMS),
        ({"vms": Vms(uri="qemu:///system")}, 10_000, "", "no, because the cluster knows no shared storage", ADD_VMS),
        ({}, 0, "", "no, because nothing could prove", "init --softdog"),
        ({}, 10_000, SOFT, "no, because nothing could prove", "fence agent add"),
        ({"fencing": Fencing(weak_watchdogs=True)}, 10_000, SOFT, "yes", None),
        ({"fencing": Fencing(watchdog_module="softdog", weak_watchdogs=True)}, 0, "", "no", "fence agent add"),
        ({"fencing": Fencing(proofs=(ProofKind.AGENT,))}, 10_000, "", "no", "fence agent add"),
        ({"disk": Disk()}, 10_000, "", "yes with three nodes", "disk format"),
        ({"disk": Disk(), "agents": (Agent((1, 2), "fence_ipmilan"),)}, 0, "", "yes, as soon as a second node has", None),
    ],
)
def test_the_first_node(changes, watchdog_ms, weak, answer, missing):
    first, *rest = verdict.failover_lines(replace(READY, **changes), {"nodes": [{"watchdog_ms": watchdog_ms}]}, weak)
    assert first.startswith(f"Failover: {answer}")
    assert [line.startswith(f"Missing: `corolistener {missing}") for line in rest] == ([True] if missing else [])


def test_the_first_node_with_mirrors_names_both_tie_breakers():
    vms = Vms(uri="qemu:///system", shared_storage=("/dev/mirror",), mirror_group="vg0")
    first, second, _ = verdict.failover_lines(Settings(vms=vms), {"nodes": [{"watchdog_ms": 10_000}]}, "")
    assert first.startswith("Failover: yes, as soon as a second host with a watchdog and a third node")
    assert second.index("--vms none") < second.index("config qdevice")


def status_after(root, *story):
    begin = "nodes 3", "vms memory=16G", "boot", "settle"
    with simulated(str(root / "run"), *begin, *story, "advance 5s"), connect(str(root / "run")) as daemon:
        return fetch_diagnosis(daemon.request)


def test_no_failover_is_promised_without_room(root):
    status = status_after(root, *(f"vm create v{node} memory=10G on n{node}" for node in (1, 2, 3)))
    assert not verdict.is_premature(status)
    first, second = verdict.failover_lines(READY, status, "")
    assert first.startswith("Failover: no, not all VMs can fail over: if n1 were lost, 1 VM does not fit")
    assert second == "Missing: room on the other nodes; see `corolistener plan --any 1`"


def test_room_is_not_judged_before_the_hypervisors_have_answered(root):
    silent = "fault hypervisor-stopped n2", "fault hypervisor-stopped n3"
    assert verdict.is_premature(status_after(root, "vm create web on n1", "settle", *silent, "advance 20s"))


def mirrored_status(*story, third=True, sector=512):
    """Return what the last node of the README's mirrored cluster knows after its `join`."""
    teller = Teller()
    teller.play([f"nodes {2 + third}", "vms mirrors isolation=10s boots=never"])
    teller.w.vm_world.blind.add(3)
    teller.play(["boot", "advance 5s", *story, "advance 5s"])
    daemon = teller.w.daemons[2 + third]
    hosts = daemon.pump.core.state.mirrors.hosts
    hosts[2] = replace(hosts[2], sector=sector)
    return diagnosis_of(daemon)


def test_the_third_node_ends_with_a_verdict():
    status = mirrored_status()
    assert not verdict.is_group_awaited(VOTER, status)
    first, second = verdict.failover_lines(VOTER, status, "")
    assert first == "This node votes, and runs no VMs."
    assert second.startswith("Failover: yes.")


def test_the_third_node_names_a_missing_host():
    status = mirrored_status()
    del status["vms"]["nodes"][1]
    assert "Failover: no, because the cluster has fewer than two hosts for VMs." in verdict.failover_lines(VOTER, status, "")


@pytest.mark.parametrize("third", [False, True])
def test_a_full_volume_group_is_part_of_the_verdict(third):
    status = mirrored_status("fault mirror-group-full n2", third=third)
    (line,) = (each for each in verdict.failover_lines(VOTER if third else HOST, status, "") if each.startswith("Mirrors"))
    assert "no new mirror can be made on n2: its volume group vg0 is full" in line
    assert "mirror-group-unfit" in [each["code"] for each in status["problems"]]


def test_different_sector_sizes_are_part_of_the_verdict():
    lines = verdict.failover_lines(HOST, mirrored_status(third=False, sector=4096), "")
    assert any("differ in sector size: 512 bytes on n1, 4096 bytes on n2" in each for each in lines)


def test_a_group_that_its_mirrors_fill_is_only_a_note_of_check():
    status = mirrored_status("mirror n1 create web", "advance 4s", "fault mirror-group-full n2")
    assert status["problems"] == []
    (finding,) = mirrors._check_further_mirrors(Found(HOST, None, None, None, status))
    assert (finding.level, "is full" in finding.text) == ("note", True)


def test_the_verdict_waits_for_lvm():
    status = mirrored_status(third=False)
    assert not verdict.is_group_awaited(HOST, status)
    status["mirror_groups"][1]["why"] = "LVM has not answered yet"
    assert verdict.is_group_awaited(HOST, status)
    del status["mirror_groups"][1]
    assert verdict.is_group_awaited(HOST, status)


def test_an_unmanaged_vm_is_named_beside_the_yes(root):
    status = status_after(root, "vm create web shop on n1", "settle", "identity vm-let-go n1 shop")
    first, second = verdict.failover_lines(READY, status, "")
    assert first.startswith("Failover: yes")
    assert second.startswith("But shop on n1 is not protected")


def test_vms_that_no_other_node_can_run_are_named(root):
    pinned = "vm create web nodes=1 on n1"
    assert next(verdict.failover_lines(READY, status_after(root, pinned), "")) == "Failover: no, web is not protected."
    first, second = verdict.failover_lines(READY, status_after(root, pinned, "vm create db on n1"), "")
    assert first.startswith("Failover: yes")
    assert second.startswith("But web is not protected")


@pytest.mark.parametrize(("watchdog_ms", "is_named"), [(10_000, True), (0, False)])
def test_a_yes_ends_by_naming_the_drill(watchdog_ms, is_named):
    lines = list(verdict.failover_lines(READY, {"nodes": [{"watchdog_ms": watchdog_ms}]}, ""))
    assert ("`corolistener drill NODE`" in verdict.with_drill_advice(lines)[-1]) == is_named
