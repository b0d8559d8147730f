"""`mirror verify` and `offline`, and the repair of a copy that is kept apart."""

import json
import re
from dataclasses import replace

import pytest

from unit.cli.mirror.conftest import WEB, fail

VM = (*WEB, "vm create a on n1 mirrors=web", "advance 3s")
CURRENT = "both copies of web are current\n"


def shows(scene, node, copy=None, **host):
    """Change what a host's effect lists from now on."""
    daemon = scene.teller.w.daemons[node]
    take = daemon.take

    def changed(event, *more):
        if hasattr(event, "copies"):
            copies = tuple(replace(each, **copy or {}) for each in event.copies)
            event = replace(event, host=replace(event.host, **host), copies=copies)
        take(event, *more)

    daemon.take = changed
    scene.call(scene.teller.vm_world.mirrors.shown.pop, daemon)
    scene.play("advance 1s")


def test_verify(pair, said):
    pair("mirror n1 create web size=5G", "advance 4s")
    assert said("list").splitlines()[1].endswith("never")
    assert said("verify web --dry-run") == "the copies of web would be compared\n"
    assert said("verify web --cancel") == "web is not being verified\n"
    assert said("verify web").endswith("the copies of web are equal, and can be read\n")
    assert said("list").splitlines()[1].endswith("2026-01-01: equal")
    assert "will be verified" in said("verify web --no-wait")
    assert said("verify web --cancel") == "the scrub of web is cancelled\n"


def test_differences_are_reported_and_stay(pair, said, typed):
    scene = pair(*VM)
    shows(scene, 1, {"differing": 12 << 10})
    assert "differ in 12 KiB; nothing was overwritten" in said("verify web")
    assert said("list").splitlines()[1].endswith("12 KiB differed")
    assert "[mirror-differs]" in typed("status").out


def problems(typed):
    return {each["code"]: each for each in json.loads(typed("status", "--json").out)["problems"]}


def test_the_differences_of_a_guests_swap_need_no_repair(pair, said, typed):
    shows(pair(*VM), 1, {"differing": 420 << 10})
    assert "it needs no repair" in said("verify web")
    found = problems(typed)
    assert {each["level"] for each in found.values()} == {"note"}
    assert "corolistener mirror" not in found["mirror-differs"]["remedy"]


def test_wide_differences_are_a_warning_whose_remedy_works(pair, said, typed):
    shows(pair(*VM), 1, {"differing": 64 << 20})
    assert "says what to do" in said("verify web")
    found = problems(typed)
    assert found["mirror-differs-widely"]["level"] == "warning"
    assert not any("no repair" in each["remedy"] for each in found.values())
    offline, repair = re.findall(r"`corolistener mirror ([^`]+)`", found["mirror-differs-widely"]["remedy"])
    said(offline)
    assert said(repair).endswith(CURRENT)


def test_a_scrub_that_breaks_off_is_no_success(pair, said):
    scene = pair(*VM)
    said("verify web")
    scene.play("fault mirror-bad-sector n2")
    assert "has broken off" in said("verify web", 1)
    assert said("list").splitlines()[1].endswith("equal; the last try broke off")
    scene.play("advance 2s")
    assert "only while both copies are current" in said("verify web", 1)


def test_a_kernel_that_could_crash_needs_a_consent(pair, said):
    shows(pair(*VM), 2, fragile=True)
    assert "would crash the kernel of n2" in said("verify web", 1)
    assert "are equal" in said("verify web --yes")


@pytest.mark.long
def test_offline_and_back(pair, said):
    scene = pair(*VM)
    assert "is in use on n1; move a to n2 first" in said("offline web --on n1", 1)
    assert "would be offline" in said("offline web --on n2 --dry-run")
    for _ in range(2):
        assert "the copy of web on n2 is offline; there is no failover until" in said("offline web --on n2")
    scene.play("advance 60s")
    assert "n1 current; n2 offline" in said("list")
    assert "n2 has no current copy" in said("offline web --on n1", 1)
    assert said("repair web").endswith(CURRENT)


@pytest.mark.long
def test_an_offline_copy_returns_by_itself_on_a_new_disk(pair, said, typed):
    scene = pair(*VM)
    said("offline web --on n2")
    scene.play("fault mirror-wiped n2", "advance 30s", "power n2", "advance 60s")
    assert "n1 current; n2 current" in said("list")
    assert not [code for code in problems(typed) if code.startswith("mirror-")]


@pytest.mark.long
def test_a_copy_can_be_taken_offline_before_its_new_volume_is_made(pair, said):
    scene = pair(*VM, "fault mirror-wiped n2", "advance 30s")
    world = scene.teller.vm_world.mirrors
    working = world._try_step
    fail(scene, 2, "make", "LVM is busy")
    scene.play("power n2", "advance 30s")
    assert "n2 missing" in said("list")
    assert "is offline" in said("offline web --on n2")
    world._try_step = working
    scene.play("advance 60s")
    assert "n1 current; n2 offline" in said("list")


@pytest.mark.long
def test_a_repair_names_a_link_that_still_drops_frames(pair, said):
    scene = pair(*VM, "fault mirror-drops-frames n2", "advance 50s")
    assert "n1 current; n2 kept apart" in said("list")
    assert "`ping -M do -s 1472 172.31.224.2` on n1 must get answers" in said("repair web", 1)
    scene.play("fault-ends mirror-drops-frames n2")
    assert said("repair web").endswith(CURRENT)


@pytest.mark.long
def test_no_command_relies_on_a_disk_that_has_died_in_a_freeze(pair, said, typed):
    outage = ("fault port-down n1", "fault port-down n2", "fault mirror-cut n1", "advance 8s")
    end = ("fault-ends port-down n1", "fault-ends port-down n2", "advance 5s")
    scene = pair(*VM, *outage, "fault mirror-disk-fails n1", "advance 1s", *end)
    assert "n1 failed; n2 current" in said("list")
    assert "nothing would be left" in said("discard web --on n2 --yes", 1)
    assert "no current copy" in said("offline web --on n2", 1)
    assert "still fails its reads" in said("repair web", 1)
    assert "link back; if that lasts, migrate the other VMs off n1" in " ".join(typed("status").out.split())
    scene.play("fault-ends mirror-cut n1", "advance 5s", "fault-ends mirror-disk-fails n1")
    assert said("repair web").endswith(CURRENT)


def test_the_only_current_copy_is_repaired_beside_a_dead_offline_one(pair, said):
    scene = pair(*VM)
    said("offline web --on n2")
    scene.play("fault mirror-disk-fails n2", "fault mirror-disk-fails n1", "advance 3s", "fault-ends mirror-disk-fails n1")
    said("repair web --no-wait")
    scene.play("advance 3s")
    assert "n1 current; n2 failed" in said("list")
