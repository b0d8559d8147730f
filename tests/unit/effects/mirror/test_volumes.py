"""The steps that make, extend and delete volumes: no old data appears, and only the right data goes."""

import asyncio
import threading
from dataclasses import replace

import pytest

from corolistener.core.protocol.events import Result
from corolistener.effects.mirror import group, names, run_files, surface, volumes
from unit.effects.mirror.drbd import MAGIC
from unit.effects.mirror.lvm import OLD
from unit.effects.mirror.machine import DATA, SIZE, WEB

RENEWED = replace(WEB, sides=(replace(WEB.sides[0], serial=2), WEB.sides[1]))
LARGER = replace(WEB, size=3 * SIZE)
NAMESAKE = replace(WEB, id="other")


def test_a_new_copy_has_only_zeros(empty):
    empty.do("make")
    assert empty.lvm.data() == bytes(SIZE)
    assert empty.lvm.data("mirror-web.meta").rstrip(b"\0") == MAGIC
    assert [(each.serial, each.volume_size) for each in empty.look()] == [(1, SIZE)]


def test_neither_udev_nor_a_boot_sees_a_guests_data(empty, places):
    rules = places / "12-corolistener-mirror-web.rules"
    for step in ("make", "attach"):
        empty.do(step)
        assert '"vg0-mirror--web|' in rules.read_text()
        assert '"drbd7400"' in rules.read_text()
        rules.unlink()
    assert not any(each.active_at_boot for each in empty.lvm.volumes.values())


def test_half_a_copy_is_made_again(empty):
    empty.failing.add("create-md")
    empty.refusal("make")
    assert "is missing" in empty.refusal("attach")
    assert "is missing" in empty.refusal("extend", LARGER)
    empty.failing.clear()
    empty.do("make attach")


def test_only_a_higher_serial_replaces_a_copy(machine):
    machine.do("make")
    assert machine.lvm.data() == DATA
    names.failed_source_path("web").touch()
    machine.do("make attach", RENEWED)
    assert machine.lvm.data() == bytes(SIZE)
    assert machine.drbd.disk == "Inconsistent"
    machine.lvm.write(DATA)
    assert "newer than the order" in machine.refusal("make")
    assert machine.lvm.data() == DATA


def test_a_copy_that_lvm_has_only_just_shown_is_not_replaced(machine):
    hidden = machine.lvm.volumes.pop("mirror-web")
    machine.look()
    machine.lvm.volumes["mirror-web"] = hidden
    machine.wait(machine.perform("make"))
    assert machine.lvm.data() == DATA


def test_a_discarded_copy_is_not_attached(machine):
    machine.do("down")
    assert "is missing" in machine.refusal("attach", RENEWED)


def test_a_copy_needs_its_own_metadata(machine):
    machine.do("down")
    machine.lvm.add("mirror-web.meta")
    assert [each.serial for each in machine.look()] == [0]
    assert "is not this mirror's" in machine.refusal("attach")


@pytest.mark.parametrize("step", ["make", "down", "delete"])
def test_a_primary_keeps_its_copy(machine, step):
    machine.do("promote")
    assert "primary" in machine.refusal(step, RENEWED)
    assert machine.drbd.role == "Primary"
    assert machine.lvm.data() == DATA


def test_a_primary_without_a_disk_gets_zeros_beyond_its_device(machine):
    machine.do("promote")
    machine.drbd.lose_disk()
    machine.do("make", replace(RENEWED, size=2 * SIZE))
    assert machine.lvm.data() == OLD * SIZE + bytes(SIZE)
    assert machine.drbd.role == "Primary"


@pytest.mark.parametrize("name", ["mirror-web", "mirror-web.meta", "mirror-web.more"])
def test_a_volume_of_the_user_stays(empty, name):
    empty.lvm.add(name)
    for step in ("make", "extend"):
        assert "is not this mirror's" in empty.refusal(step)
    empty.do("delete")
    assert list(empty.lvm.volumes) == [name]
    assert empty.lvm.data(name) == OLD


def test_the_steps_of_a_namesake_leave_a_mirror_alone(machine):
    machine.do("connect promote")
    for step in ("permit", "make", "extend", "attach", "connect", "promote", "resize"):
        machine.refusal(step, NAMESAKE)
    assert not run_files.read_permit_ids()
    machine.do("disconnect demote down delete", NAMESAKE)
    assert (machine.drbd.role, machine.drbd.connection) == ("Primary", "Connecting")
    assert machine.link.is_symlink()
    assert machine.lvm.data() == DATA


@pytest.mark.parametrize(("step", "row"), [("make", RENEWED), ("extend", LARGER), ("delete", WEB)])
def test_a_snapshot_stays(machine, step, row):
    machine.lvm.add("backup", origin="mirror-web")
    assert "is a snapshot" in machine.refusal(step, row)
    assert machine.lvm.data() == DATA


@pytest.mark.parametrize(("step", "row"), [("make", RENEWED), ("extend", LARGER)])
def test_other_sectors_are_refused(machine, step, row):
    machine.sectors = {4096}
    assert "sectors of 4096" in machine.refusal(step, row)
    assert machine.lvm.data() == DATA


def test_a_full_group_gets_no_volume(empty):
    empty.lvm.free = 0
    assert "vgextend" in empty.refusal("make")
    assert not empty.lvm.volumes


def test_a_copy_stays_unless_its_replacement_fits(machine):
    machine.lvm.free = 1 << 20  # one extent, which is too little for data and metadata
    assert "vgextend" in machine.refusal("make", replace(RENEWED, size=2 << 20))
    assert machine.lvm.data() == DATA
    machine.do("make", RENEWED)
    assert machine.lvm.data() == bytes(SIZE)


def test_a_discarded_copy_that_had_grown_leaves_no_old_data(machine):
    machine.do("extend resize", LARGER)
    machine.lvm.write(3 * DATA)
    machine.do("make attach", RENEWED)
    assert machine.drbd.size == SIZE
    machine.do("extend", replace(RENEWED, size=LARGER.size))
    assert machine.lvm.data() == bytes(LARGER.size)


def test_a_volume_in_use_gets_no_zeros(empty):
    empty.lvm.held.add("mirror-web")
    assert "busy" in empty.refusal("make")
    assert empty.lvm.data() == OLD * SIZE


def test_a_copy_grows_by_zeros_and_never_shrinks(machine):
    machine.failing.add("lvremove")
    machine.refusal("extend", LARGER)
    assert machine.lvm.data() == DATA
    machine.failing.clear()
    machine.do("extend", LARGER)
    machine.do("extend")
    assert machine.lvm.data() == DATA + bytes(2 * SIZE)
    assert machine.lvm.size("mirror-web.meta") == group.meta_size(LARGER.size)
    assert sorted(machine.lvm.volumes) == ["mirror-web", "mirror-web.meta"]


def test_a_removal_leaves_nothing_for_a_successor(machine, places):
    machine.do("permit")
    run_files.create_device_link(WEB, qcow2=True)
    for path in (names.failed_source_path("web"), run_files.file_path("web", "release"), places / "drbd-minor-7400.lkbd"):
        path.touch()
    run_files.file_path("web", "feeding").touch()
    machine.during["down"] = run_files.file_path("web", "paired").touch
    machine.do("delete")
    assert machine.drbd.disk is None
    assert not machine.look()
    assert {each.name for each in places.rglob("*")} == {"version", "dev", "vg0", "links"}


def test_a_removal_ends_the_zeroing(empty):
    async def both():
        return await asyncio.gather(empty.perform("make"), empty.perform("delete"))

    made, deleted = empty.wait(both())
    assert "has ended the zeroing" in made.why
    assert deleted.result is Result.DONE
    assert not empty.lvm.volumes


@pytest.mark.parametrize("step", ["make", "delete"])
def test_a_later_step_ends_the_zeroing_of_an_extension(machine, monkeypatch, step):
    zeroing = threading.Event()
    write_zeros = volumes._write_zeros

    def slowly(path, start, progress, stop):
        if path.suffix == ".more":
            zeroing.set()
            stop.wait(20)
        write_zeros(path, start, progress, stop)

    async def both():
        extension = asyncio.create_task(machine.perform("extend", LARGER))
        await asyncio.to_thread(zeroing.wait, 20)
        assert (await machine.perform(step, RENEWED)).result is Result.DONE
        return await extension

    monkeypatch.setattr(volumes, "_write_zeros", slowly)
    assert "has ended the zeroing" in machine.wait(both()).why
    assert "mirror-web.more" not in machine.lvm.volumes


@pytest.mark.parametrize(("step", "row", "ends"), [("extend", LARGER, False), ("make", RENEWED, True), ("delete", WEB, True)])
def test_only_a_removal_of_the_volume_ends_its_reading(machine, monkeypatch, step, row, ends):
    begun = threading.Event()
    stops = []

    def slowly(path, sector, progress, stop):
        stops.append(stop)
        begun.set()
        assert stop.wait(20)
        return ()

    async def both():
        reading = asyncio.create_task(machine.perform("read"))
        await asyncio.to_thread(begun.wait, 20)
        assert (await machine.perform(step, row)).result is Result.DONE
        assert stops[0].is_set() == ends
        stops[0].set()
        await reading

    monkeypatch.setattr(surface, "find_unreadable_sectors", slowly)
    machine.wait(both())
