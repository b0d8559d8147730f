"""The steps that change DRBD's state, by the contract in core/protocol/mirrors."""

import os
import select
from dataclasses import replace

import pytest

from corolistener.core.model.mirrors import Disk, MirrorStage
from corolistener.effects.mirror import helper, names, resource_file, run_files, teardown
from unit.effects.mirror.machine import DATA, SIZE, WEB

LARGER = replace(WEB, size=2 * SIZE)
AHEAD = "A1:B0:00:00:1:1:1:0:0:1:0"


def test_only_its_own_step_writes_or_removes_a_permit(machine):
    others = "make extend connect promote resize disconnect demote close down attach"
    for step in others.split():
        machine.do(step)
        assert not names.permit_path("web").exists()
    machine.drbd.disk = "UpToDate"
    machine.do(f"permit {others}")
    assert names.permit_path("web").exists()
    machine.do("forbid")
    assert not names.permit_path("web").exists()


def test_a_permit_wakes_the_handler(machine):
    pipe = run_files.file_path("web", "pipe")
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)) as handler:
        machine.do("permit")
        assert select.select([handler], [], [], 30)[0]  # the end comes late if a child has inherited the writer before its exec
    assert not pipe.exists()


@pytest.mark.parametrize(("name", "minor"), [("mirror-web", 1), ("r0", 7400)])
def test_a_resource_of_the_user_stays(empty, name, minor):
    empty.drbd.name = name
    empty.drbd.minor = minor
    empty.drbd.disk = "UpToDate"
    for step in ("make", "attach"):
        assert f"DRBD's resource {name}" in empty.refusal(step)
    empty.do("delete")
    assert empty.drbd.disk == "UpToDate"


def test_a_connection_has_the_rows_route_and_a_secret_that_is_in_no_file(machine):
    assert machine.drbd.connection == "StandAlone"
    machine.do("connect")
    assert 'on "_this_host" { address 192.0.2.1:7400; }' in machine.drbd.net
    assert resource_file.derive_shared_secret(b"key", WEB.id) in machine.drbd.net
    assert "secret" not in run_files.file_path("web", "conf").read_text()
    assert run_files.read_records()["web"].route == WEB.route


def test_no_connection_without_the_handler_or_the_port(machine):
    machine.busy_slots.add(0)
    assert "port 7400" in machine.refusal("connect")
    machine.busy_slots.clear()
    helper.PARAMETER.write_text("/bin/true\n")
    assert "usermode_helper" in machine.refusal("connect")
    assert machine.drbd.connection == "StandAlone"


@pytest.mark.parametrize("met", [False, True])
def test_a_disconnect_outdates_no_copy(machine, met):
    machine.do("connect")
    if met:
        machine.drbd.meet("UpToDate")
    machine.do("disconnect")
    assert (machine.drbd.connection, machine.drbd.disk) == ("StandAlone", "UpToDate")


def test_only_two_blank_copies_are_declared_equal(machine):
    blank = "Inconsistent"
    for own, peer in ((blank, None), (blank, "UpToDate"), (blank, "Outdated"), ("Outdated", blank), ("Consistent", blank)):
        machine.drbd.disk = own
        machine.drbd.meet(peer)
        assert "blank copies" in machine.refusal("initialise")
    machine.drbd.disk = "UpToDate"
    machine.do("initialise")
    assert machine.drbd.peer_disk == blank
    machine.drbd.disk = blank
    machine.do("initialise")
    assert machine.drbd.disk == "UpToDate"


@pytest.mark.parametrize("disk", ["Consistent", "Outdated", "Inconsistent", "Diskless", "Negotiating"])
def test_only_a_current_copy_is_promoted(machine, disk):
    machine.do("permit")
    machine.drbd.disk = disk
    assert "not up to date" in machine.refusal("promote")
    assert not machine.link.is_symlink()


def test_a_copy_that_is_outdated_at_the_last_moment_is_not_promoted(machine):
    machine.during["primary"] = lambda: setattr(machine.drbd, "disk", "Outdated")
    machine.refusal("promote")
    assert machine.drbd.role == "Secondary"
    assert not machine.link.is_symlink()


def test_force_needs_a_whole_disconnected_copy_with_a_permit(machine):
    machine.drbd.disk = "Outdated"
    machine.refusal("force")
    machine.do("permit connect")
    machine.refusal("force")
    machine.do("disconnect")
    machine.drbd.disk = "Inconsistent"
    machine.refusal("force")
    assert machine.drbd.role == "Secondary"
    machine.drbd.disk = "Outdated"
    machine.do("force")
    assert machine.drbd.role == "Primary"


def test_only_a_finished_primary_has_the_link(machine):
    machine.do("promote", replace(WEB, stage=MirrorStage.FILLING))
    assert not machine.link.is_symlink()
    machine.link.symlink_to("/dev/drbd7401")
    machine.do("promote")
    machine.drbd.is_open = True
    machine.refusal("demote")
    assert os.readlink(machine.link) == "/dev/drbd7400"
    machine.drbd.is_open = False
    machine.do("demote")
    assert machine.drbd.role == "Secondary"
    assert not machine.link.is_symlink()


def test_a_link_of_the_user_stays(machine):
    machine.link.symlink_to("../dm-3")
    assert "vgrename" in machine.refusal("promote")
    machine.do("demote delete")
    assert os.readlink(machine.link) == "../dm-3"


def test_a_mirror_that_a_vm_names_is_not_closed(machine):
    machine.do("promote")
    for path in (str(machine.link), "/dev/drbd7400", "/dev/vg0/mirror-web"):
        machine.disks["db"] = path
        assert "the VM db names it" in machine.refusal("close")
    assert machine.drbd.role == "Primary"
    machine.disks.clear()
    machine.do("close")
    assert machine.drbd.role == "Secondary"


def test_a_guest_learns_only_a_size_that_both_copies_have(machine):
    machine.do("extend", LARGER)
    machine.drbd.peer_size = SIZE
    assert "has not agreed" in machine.refusal("resize", LARGER)
    assert not machine.guest_sizes
    machine.drbd.peer_size = LARGER.size
    machine.do("resize", LARGER)
    assert set(machine.guest_sizes) == {LARGER.size}
    assert machine.drbd.replication == "Established"


def test_a_device_never_grows_beyond_its_volume_or_its_row(machine):
    machine.do("down attach connect disconnect", LARGER)
    assert machine.drbd.size == SIZE
    machine.do("extend", LARGER)
    machine.do("down attach")
    assert machine.drbd.size == SIZE
    machine.do("connect", LARGER)
    assert machine.drbd.size == LARGER.size
    assert run_files.read_records()["web"].size == LARGER.size


def test_a_rounded_volume_with_unreadable_metadata_shows_as_failed(machine):
    machine.do("down")
    machine.lvm.write(bytes(SIZE + 4096))
    machine.failing.add("7400")  # the first argument of each call of drbdmeta
    machine.refusal("attach")
    assert [copy.disk for copy in machine.look()] == [Disk.DISKLESS]


def test_an_older_row_does_not_truncate_a_copy(machine):
    machine.do("extend resize", LARGER)
    machine.do("down attach connect")
    assert machine.drbd.size == LARGER.size


def test_a_connected_device_keeps_its_size_at_an_attach(machine):
    machine.do("connect")
    machine.drbd.meet("UpToDate")
    machine.drbd.lose_disk()
    machine.do("extend attach", LARGER)
    assert (machine.drbd.size, machine.drbd.connection) == (SIZE, "Connected")


def test_a_secondary_forgets_its_freeze_before_an_attach(machine):
    machine.drbd.lose_disk()
    machine.drbd.suspended = "fencing"
    machine.do("attach")
    assert machine.drbd.suspended == "no"


def test_a_copy_that_may_be_stale_attaches_under_a_guest_only_beside_a_good_peer(machine):
    machine.do("promote")
    machine.drbd.lose_disk()
    assert "could lose a write" in machine.refusal("attach")
    machine.drbd.meet("UpToDate")
    machine.drbd.pending = 1
    machine.do("attach")
    assert machine.drbd.pending


def test_a_write_that_waits_since_the_last_listing_prevents_an_attach(machine):
    machine.do("promote")
    machine.drbd.lose_disk()
    machine.drbd.generation = "A1:B0:00:00:1:1:1:1:0:1:0"
    machine.during["7400"] = lambda: setattr(machine.drbd, "pending", 1)
    assert "could lose a write" in machine.refusal("attach")


@pytest.mark.parametrize(
    ("disk", "suspended", "pending"), [("UpToDate", "no", 0), ("UpToDate", "fencing", 1), ("Outdated", "no-data", 1)]
)
def test_only_a_copy_that_may_write_alone_gets_the_waiting_requests(machine, disk, suspended, pending):
    machine.do("promote")
    machine.drbd.lose_disk()
    machine.drbd.stored = disk
    machine.drbd.generation = AHEAD
    machine.drbd.suspended = suspended
    machine.drbd.pending = 1
    machine.do("attach")
    assert (machine.drbd.pending, machine.drbd.suspended) == (pending, suspended)
    assert not run_files.file_path("web", "release").exists()


@pytest.mark.parametrize("flags", ["1:1:1:0:0:0:0", "1:1:0:0:0:0:1", "1:1:0:0:0:0:0", "0:1:1:0:0:0:1"])
@pytest.mark.parametrize("sole", [0, 1, 2])
def test_only_a_whole_named_copy_that_has_crashed_wins_a_tie(empty, sole, flags):
    empty.drbd.generation = f"A1:00:00:00:{flags}"
    empty.do("make attach", replace(WEB, sole=sole))
    wins = sole == 1 and flags in ("1:1:1:0:0:0:0", "1:1:0:0:0:0:1")
    assert empty.drbd.generation.startswith("A1:00:") is not wins


def test_a_lost_handler_is_called_again_without_a_meeting(machine):
    machine.do("connect promote disconnect")
    machine.drbd.suspended = "fencing"
    for step, calls in (("forbid", 0), ("permit", 1)):
        machine.do(step)
        machine.wait(machine.effect._call_handler_if_stuck("web"))
        assert machine.drbd.handler_calls == calls
    assert "192.0.2.2" not in machine.drbd.net
    assert (machine.drbd.connection, machine.drbd.suspended) == ("StandAlone", "fencing")


def test_a_primary_that_is_frozen_for_two_causes_does_not_meet_its_peer(machine):
    machine.do("promote")
    machine.drbd.suspended = "fencing"
    machine.drbd.lose_disk()
    assert "waits for its handler" in machine.refusal("connect")
    assert (machine.drbd.connection, machine.drbd.handler_calls) == ("StandAlone", 1)
    machine.drbd.suspended = "no-data"
    machine.do("connect")
    assert "192.0.2.2" in machine.drbd.net


def test_drbd_9_is_not_connected_for_its_handler(machine, places):
    machine.drbd.suspended = "fencing"
    machine.do("promote permit")
    (places / "version").write_text("9.2.0\n")
    machine.wait(machine.effect._call_handler_if_stuck("web"))
    assert not machine.drbd.net


@pytest.mark.parametrize(("disk", "peer"), [("Diskless", None), ("UpToDate", "UpToDate")])
def test_no_handler_is_called_without_a_disk_or_beside_the_peer(machine, disk, peer):
    machine.do("connect promote permit")
    machine.drbd.suspended = "fencing"
    machine.drbd.disk = disk
    machine.drbd.meet(peer)
    machine.look()
    machine.wait(machine.effect._call_handler_if_stuck("web"))
    assert not machine.drbd.handler_calls


def test_a_host_that_leaves_keeps_its_data_and_an_open_mirror(machine):
    machine.do("promote permit")
    machine.drbd.is_open = True
    assert "stays up" in "".join(machine.wait(teardown.take_all_resources_down()))
    assert run_files.read_records()
    machine.drbd.is_open = False
    assert not machine.wait(teardown.take_all_resources_down())
    assert not run_files.read_permit_ids()
    assert machine.lvm.data() == DATA
