"""The beats of the heartbeat disk and its formatting, on real loop devices. Each node has its own, with its own faults."""

import asyncio
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest
from lab import disk as lab_disk
from lab.disk import Manner, SharedDisk
from lab.waiting import wait_for

from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.model.disk import Cell, Mail
from corolistener.core.protocol.actions import BeatDisk
from corolistener.effects.disk import survey
from corolistener.effects.disk.formatting import Formatting
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.effects.disk.layout import CELLS, SLOTS_MOST, TABLES, Layout, Table, encode_cell
from corolistener.errors import EffectError, RequestRefused
from corolistener.host.rawdevice import EMPTY, pad_to_cell, seal_cell

LAYOUT = Layout(4)


def nodelist(*ids, name="ours", network="192.0.2"):
    return Cluster(ConfigId(), name, tuple(NodeEntry(each, f"n{each}", f"{network}.{each}") for each in ids))


class Writer:
    """One node's daemon, as far as the disk sees it."""

    def __init__(self, disk, node, cluster, owner="id-1", master=False):
        self.name, self.cluster, self.cell = f"n{node}", cluster, Cell(node, 1, 0, cluster=owner)
        self.effect = Heartbeat(disk.device(self), str(disk.file.parent), lambda: self.cluster, lambda: master)

    def beat(self, *mail, limit_s=60, **fields):
        self.cell = replace(self.cell, **{"sequence": self.cell.sequence + 1, **fields})
        return asyncio.run(asyncio.wait_for(self.effect.perform(BeatDisk(1, self.cell, 0, mail)), limit_s)).disk

    def read(self):
        return asyncio.run(self.effect.perform(BeatDisk(1, None, 0))).disk


@pytest.fixture
def disk(tmp_path):
    if reason := lab_disk.cannot():
        pytest.skip(reason)
    with SharedDisk(tmp_path) as made:
        made.path = made.device(SimpleNamespace(name="operator"))
        yield made


def formatted(disk, cluster, force=False, layout=LAYOUT):
    with Formatting(disk.path, layout) as formatting:
        formatting.require_formattable(force, look_s=0.01)
        formatting.write_layout(cluster)
    wait_for(lambda: not disk.held(disk.path), "the worker has ended")


@pytest.fixture
def pair(disk):
    """Nodes 2, the master, and 7, after one beat each."""
    formatted(disk, nodelist(2, 7))
    made = Writer(disk, 2, nodelist(2, 7), master=True), Writer(disk, 7, nodelist(2, 7))
    for each in made:
        each.beat()
    yield made
    for each in made:
        each.effect.close()


def text(disk, index):
    return disk.cell(index).rstrip(b"\0")


# -- layout and beats


@pytest.mark.parametrize("slots", [1, 64, SLOTS_MOST])
def test_each_cell_has_one_purpose_and_the_ranges_cover_them(slots):
    layout = Layout(slots)
    own = [
        index for slot in range(slots) for index in (layout.name_cell(slot), layout.mail_cell(slot), *layout.record_cells(slot))
    ]
    assert sorted([0, 1, *own, *layout.table]) == list(range(layout.size))
    assert sorted(index for each in layout.cell_ranges(slots) for index in each) == sorted([1, *own])
    assert len(encode_cell(TABLES, Table(2**63, "x" * 255, "f" * 64, ("f" * 255,) * 3, (2**32 - 1,) * slots), 2**33)) == len(
        EMPTY
    )


def test_a_person_can_read_the_disk(disk, pair):
    assert [text(disk, index) for index in (0, 1, 2, 4, 6, 7)] == [
        *(b"corolistener heartbeat disk, format 1, 4 slots", b"2", b"n2", b"n7", b"", b""),
    ]
    stamp, record, checksum = text(disk, 5).split(b"\0")
    assert int(stamp) > 1_700_000_000
    assert record.startswith(b'{"node":7,"life":1,"sequence":1,')
    assert checksum.startswith(b"crc32=")


def test_nodes_read_each_others_cells_and_mail(pair):
    master, other = pair
    master.beat(Mail(7, "token", 2), Mail(99, "for a node without a slot"))
    seen = other.beat(running=3)
    assert (seen.cells, seen.mail, seen.unreadable) == ((master.cell, other.cell), (Mail(7, "token", 2),), ())
    assert master.beat(Mail(7)).mail == ()


def test_keys_of_a_later_version_are_ignored(disk, pair):
    disk.put(LAYOUT.record_cells(1)[0], seal_cell(b'1\0{"node":7,"life":5,"sequence":1,"later":[1]}'))
    assert pair[0].beat().cells[1] == Cell(7, 5, 1)


@pytest.mark.parametrize(
    "then", [{}, {"life": 2, "sequence": 1}, {"incarnation": "new", "sequence": 1}], ids=["process", "next life", "same life"]
)
def test_late_writes_hide_no_newer_record(disk, pair, then):
    master, other = pair
    disk.set(Manner.LATE, other)
    for _ in range(10):
        with pytest.raises(EffectError, match="Input/output error"):
            other.beat()
    disk.set(Manner.WORKS, other)
    other.beat(promised="new", **then)
    disk.land(other)
    assert b'"sequence":11,' in disk.cell(LAYOUT.record_cells(1)[0])
    assert master.beat().cells[1] == other.cell


def test_a_write_that_hangs_ends_the_beat_and_writes_no_further_copy(disk, pair):
    master, other = pair
    before = other.cell
    disk.set(Manner.WRITES_HANG, other)
    with pytest.raises(TimeoutError):
        other.beat(limit_s=2)
    wait_for(lambda: disk.hanging(other), "the write hangs")
    disk.set(Manner.LATE, other)
    assert master.beat().cells[1] == before
    disk.set(Manner.WORKS, other)
    assert other.beat().cells[1] == other.cell


def test_the_limit_is_for_each_call_and_not_for_the_beat(disk, pair):
    _, other = pair
    beat = BeatDisk(1, replace(other.cell, sequence=2), 3000)
    disk.set(Manner.SLOW, other)  # eight reads take longer than the limit
    assert asyncio.run(other.effect.perform(beat)).disk.cells[1] == beat.cell
    disk.set(Manner.HANGS, other)
    with pytest.raises(EffectError, match="no answer within 3 s"):
        asyncio.run(other.effect.perform(beat))


def test_a_torn_write_fails_and_destroys_no_record(disk, pair):
    master, other = pair
    before = other.cell
    disk.set(Manner.TEARS, other)
    with pytest.raises(EffectError, match="does not read back"):
        other.beat()
    assert master.beat().cells[1] == before


@pytest.mark.parametrize(
    "content",
    [
        b"\xff" * 4096,
        seal_cell(b"1\0" + b"[" * 4000),
        seal_cell(b'1\0{"node":7,"life":"9","sequence":1}'),
        encode_cell(CELLS, Cell(2, 9, 9, cluster="id-1"), 1),
        encode_cell(CELLS, Cell(7, 9, 9, cluster="id-2"), 1),
    ],
    ids=["noise", "nested", "wrong type", "another node", "another cluster"],
)
def test_a_slot_with_two_bad_copies_is_unreadable(disk, pair, content):
    master, other = pair
    disk.put(LAYOUT.record_cells(1)[0], content)
    assert master.beat().cells[1] == other.cell
    disk.put(LAYOUT.record_cells(1)[1], content)
    seen = master.beat()
    assert (seen.cells, seen.unreadable) == ((master.cell,), (7,))
    assert other.beat().unreadable == ()


# -- ownership and slots


@pytest.mark.parametrize(("owner", "why"), [("id-2", "belongs to another cluster"), ("", "no ledger yet")])
def test_a_twin_cluster_does_not_write(disk, pair, owner, why):
    before = disk.file.read_bytes()
    with pytest.raises(EffectError, match=why):
        Writer(disk, 2, nodelist(2, 7, 9), owner, master=True).beat(Mail(7, "token"))
    assert disk.file.read_bytes() == before


@pytest.mark.parametrize("other", [nodelist(2, name="theirs"), nodelist(2, network="198.51.100")])
def test_a_disk_that_was_formatted_for_another_cluster_is_not_claimed(disk, pair, other):
    formatted(disk, other, force=True)
    before = disk.file.read_bytes()
    with pytest.raises(EffectError, match="belongs to another cluster"):
        pair[0].beat()
    assert disk.file.read_bytes() == before


def test_a_cluster_whose_ledger_never_changes_keeps_its_disk_while_its_nodes_are_replaced(disk):
    formatted(disk, nodelist(1, 2))
    master = Writer(disk, 2, nodelist(2, 3), owner="", master=True)
    master.beat()
    master = Writer(disk, 3, nodelist(3), owner="", master=True)
    assert master.beat().cells == (master.cell,)
    master.beat(cluster="id-1")
    assert b'"cluster":"id-1"' in disk.cell(LAYOUT.table[-1])


def test_a_device_without_the_header_is_not_written(disk, pair):
    disk.put(0, pad_to_cell(b"a file system"))
    before = disk.file.read_bytes()
    with pytest.raises(EffectError, match="not a heartbeat disk"):
        pair[0].beat()
    assert disk.file.read_bytes() == before


def test_slots_follow_the_masters_nodelist(disk, pair):
    master, other = pair
    new = Writer(disk, 1, nodelist(1, 2, 7))
    with pytest.raises(EffectError, match="no slot: the master"):
        new.beat()
    master.cluster = new.cluster
    master.beat()
    assert [cell.node for cell in new.beat().cells] == [1, 2, 7]
    assert [text(disk, index) for index in (1, 2, 4, 6)] == [b"3", b"n2", b"n7", b"n1"]

    master.beat(Mail(7, "token"))
    master.cluster = replace(master.cluster, nodes=(NodeEntry(1, "grün"), NodeEntry(2, "", "192.0.2.2")))
    master.beat()
    assert [text(disk, index) for index in (1, 2, 4, 5, 6)] == [b"2", b"192.0.2.2", b"", b"", b"gr\\xfcn"]
    with pytest.raises(EffectError, match="no slot"):
        other.beat()

    master.cluster = nodelist(1, 2, 3, 4, 5)
    seen = master.beat()
    assert ([cell.node for cell in seen.cells], seen.unreadable, seen.mail) == ([1, 2], (), ())
    assert [text(disk, index) for index in (1, 2, 4, 6, 8)] == [b"4", b"n2", b"n3", b"n1", b"n4"]
    with pytest.raises(EffectError, match="all 4 are in use"):
        Writer(disk, 5, master.cluster).beat()


def test_an_old_table_that_lands_late_changes_no_slot(disk, pair):
    master, other = pair
    old = disk.cell(LAYOUT.table[0])
    master.cluster = nodelist(2)
    master.beat()
    disk.put(LAYOUT.table[0], old)
    assert other.read().cells == (master.cell,)


def test_operators_see_damage(disk, pair, tmp_path):
    disk.put(LAYOUT.record_cells(1)[0], b"\x1b[2J\xff")
    with survey.open_for_reading(disk.path, str(tmp_path), 60) as device:
        found, moved = survey.watch_heartbeats(device, 0)
        assert [(each.name, each.cell, each.damaged) for each in found.slots] == [
            *(("n2", pair[0].cell, 0), ("n7", pair[1].cell, 1)),
        ]
        assert not moved
        disk.put(LAYOUT.table[0], EMPTY * 3)
        with pytest.raises(EffectError, match="table of slots is damaged"):
            survey.read_slots(device)
        assert [each.purpose for each in survey.dump_cells(device) if each.intact is False] == ["slot 1: record, copy 1"]


# -- formatting


def refusal(disk, force, look_s=0.01):
    with pytest.raises((RequestRefused, EffectError)) as refused, Formatting(disk.path, Layout(64)) as formatting:
        formatting.require_formattable(force, look_s)
    return str(refused.value)


@pytest.mark.parametrize(("kind", "program"), [("ext2", ["mkfs.ext2", "-q"]), ("swap", ["mkswap"])])
def test_a_signature_needs_force_and_is_then_erased(disk, kind, program):
    with open(disk.path, "rb") as cached:
        cached.read()  # this machine's page cache must not hide what another machine writes
    subprocess.run([*program, disk.device(SimpleNamespace(name="other"))], check=True, capture_output=True)
    before = disk.file.read_bytes()
    assert f"holds a signature of {kind}" in refusal(disk, force=False)
    assert disk.file.read_bytes() == before
    wait_for(lambda: not disk.held(disk.path), "the worker has ended")
    formatted(disk, nodelist(1), force=True)
    assert subprocess.run(["wipefs", disk.file], check=True, capture_output=True).stdout == b""


def test_a_mounted_device_is_refused_even_with_force(disk, tmp_path):
    subprocess.run(["mkfs.ext2", "-q", disk.path], check=True, capture_output=True)
    argv = ["unshare", "--mount", "sh", "-ec", 'mount -o ro "$0" "$1"; echo; exec cat', disk.path, tmp_path]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as mounted:
        assert mounted.stdout.readline()
        assert "is mounted" in refusal(disk, force=True)


def test_an_idle_heartbeat_disk_needs_force(disk, pair):
    assert "holds the heartbeat disk of cluster 'ours'" in refusal(disk, force=False)


def test_a_heartbeat_that_moves_is_refused_even_with_force(disk, pair, monkeypatch):
    monkeypatch.setattr("corolistener.effects.disk.formatting.time.sleep", lambda _: pair[1].beat())
    assert "is in use: a heartbeat" in refusal(disk, force=True)


def test_a_heartbeat_that_begins_during_the_question_is_not_overwritten(disk, pair):
    with Formatting(disk.path, LAYOUT) as formatting:
        formatting.require_formattable(True, 0)
        pair[1].beat()
        with pytest.raises(RequestRefused, match="is in use"):
            formatting.write_layout(nodelist(1))
    assert pair[0].read().cells[1] == pair[1].cell


def test_a_device_that_is_too_small_is_refused(disk, tmp_path):
    (small := tmp_path / "small").mkdir()
    with SharedDisk(small, faults=False, size=1 << 20) as made:
        made.path = made.device(SimpleNamespace(name="operator"))
        assert "has 1024 KiB, but 64 slots need 1300 KiB" in refusal(made, force=True)
