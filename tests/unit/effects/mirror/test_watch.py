"""What the core learns about a copy."""

from dataclasses import replace

import pytest

from corolistener.core.model.mirrors import CopyState, Disk, Link
from corolistener.effects.mirror import run_files
from corolistener.errors import EffectError
from unit.effects.mirror.machine import SIZE, WEB

ALONE = CopyState("new", serial=1, volume_size=SIZE, device_size=SIZE, disk=Disk.UP_TO_DATE)
DISKS = {
    "UpToDate": Disk.UP_TO_DATE,
    "Consistent": Disk.CONSISTENT,
    "Outdated": Disk.OUTDATED,
    "Inconsistent": Disk.INCONSISTENT,
    "Diskless": Disk.DISKLESS,
    **dict.fromkeys(("Failed", "Attaching", "Negotiating", "DUnknown"), Disk.UNKNOWN),
}


def test_the_result_of_a_step_is_reported(machine):
    assert machine.look() == (ALONE,)
    machine.do("permit connect promote")
    expected = replace(ALONE, permit=True, link=Link.WAITING, route=WEB.route, primary=True, published=True)
    assert machine.posted[-1].copies == (expected,)


def test_each_state_of_both_disks(machine):
    for own in DISKS:
        for peer in (own, "UpToDate"):
            machine.drbd.disk = own
            machine.drbd.meet(peer)
            [copy] = machine.look()
            assert (copy.disk, copy.peer_disk) == (DISKS[own], DISKS[peer])


def test_each_cause_of_a_freeze(machine):
    for cause, awaits in (("fencing", True), ("no-data,fencing", True), ("no-data", False), ("user", False)):
        machine.drbd.suspended = cause
        assert machine.look() == (replace(ALONE, frozen=True, awaits_handler=awaits),)


def test_a_broken_link_may_connect_again(machine):
    for machine.drbd.connection in ("Connecting", "Unconnected", "NetworkFailure", "Disconnecting"):
        assert machine.look()[0].link is Link.WAITING


def test_each_kind_of_resync(machine):
    machine.drbd.meet("Inconsistent")
    machine.drbd.peer_role = "Primary"
    for machine.drbd.replication in ("SyncSource", "SyncTarget", "PausedSyncS", "PausedSyncT"):
        [copy] = machine.look()
        assert copy.resyncing
        assert copy.peer_primary


def test_a_permit_is_gone_only_in_a_listing_that_began_without_it(machine):
    def withdraw():
        run_files.remove_permit("web")
        machine.drbd.meet("UpToDate")

    machine.do("permit")
    machine.posted.clear()
    machine.during["events2"] = withdraw
    machine.look()
    assert machine.posted[0].copies[0].permit


def test_a_listing_sets_no_mark_that_a_new_permit_may_have_outdated(machine):
    machine.drbd.meet("UpToDate")
    machine.during["events2"] = lambda: run_files.write_permit(WEB)
    machine.look()
    assert not run_files.is_paired("web")


def test_a_current_peer_ends_the_mark_of_a_broken_resync(machine):
    feeding = run_files.file_path("web", "feeding")
    feeding.touch()
    machine.look()
    assert feeding.exists()
    machine.drbd.meet("UpToDate")
    machine.look()
    assert not feeding.exists()


def test_a_listing_restores_no_mark_that_the_handler_has_removed(machine):
    machine.drbd.meet("UpToDate")
    machine.do("permit")
    machine.during["events2"] = run_files.file_path("web", "paired").unlink
    machine.look()
    assert not run_files.is_paired("web")


def test_without_a_listing_the_last_state_stays_and_only_permits_change(machine):
    machine.do("permit")
    machine.failing.add("events2")
    for step in ("attach", "promote", "forbid"):
        with pytest.raises(EffectError):
            machine.wait(machine.perform(step))
    assert machine.drbd.role == "Secondary"
    assert not run_files.read_permit_ids()
    assert machine.posted[-1].copies == (replace(ALONE, permit=True),)
    assert machine.posted[-1].host.why == "events2 fails"


def test_an_attached_copy_does_not_look_missing_if_lvm_hides_it(machine):
    machine.lvm.volumes.clear()
    assert machine.look() == (ALONE,)
    machine.drbd.lose_disk()
    assert not machine.look()[0].serial
