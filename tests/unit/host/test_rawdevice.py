"""host/rawdevice on real loop devices, whose calls fail, tear and hang."""

import asyncio
import fcntl
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest
from lab import disk as lab_disk
from lab.disk import Manner, SharedDisk
from lab.waiting import wait_for

from corolistener.errors import EffectError
from corolistener.host.rawdevice import EMPTY, WORKERS_MOST, RawDevice, pad_to_cell, seal_cell, unseal_cell

A, B = SimpleNamespace(name="a"), SimpleNamespace(name="b")
PATIENT_S = 60
DAEMON = """
import asyncio, fcntl, sys
from corolistener.host.rawdevice import RawDevice, pad_to_cell
state = open(sys.argv[2])
fcntl.flock(state, fcntl.LOCK_EX)
asyncio.run(RawDevice(sys.argv[1], "write", 60).write_then_read([(1, pad_to_cell(b"old"))]))
"""


@pytest.fixture
def disk(tmp_path):
    if reason := lab_disk.cannot():
        pytest.skip(reason)
    with SharedDisk(tmp_path) as made:
        yield made


def exchange(device, writes=(), reads=()):
    return asyncio.run(device.write_then_read(writes, reads))


def test_any_changed_byte_breaks_the_seal():
    cell = seal_cell(b"17\0{}")
    assert unseal_cell(cell) == b"17\0{}"
    assert unseal_cell(EMPTY) is None
    assert not [at for at in range(len(cell.rstrip(b"\0"))) if unseal_cell(cell[:at] + bytes([cell[at] ^ 1]) + cell[at + 1 :])]


def test_a_reader_sees_each_write_of_another_machine(disk):
    writer, reader = RawDevice(disk.device(A), "write", PATIENT_S), RawDevice(disk.device(B), "read", PATIENT_S)
    for text in (b"first", b"second"):
        exchange(writer, [(3, pad_to_cell(text))])
        image = exchange(reader, reads=[range(2, 5)])
        assert (image[2], image[3], image.size) == (EMPTY, pad_to_cell(text), lab_disk.SIZE // 4096)


@pytest.mark.parametrize(("manner", "why"), [(Manner.LATE, "Input/output error"), (Manner.TEARS, "cell 1 does not read back")])
def test_nothing_follows_a_failed_write(disk, manner, why):
    device, writes = RawDevice(disk.device(A), "write", PATIENT_S), [(1, pad_to_cell(b"one")), (2, pad_to_cell(b"two"))]
    disk.set(manner, A)
    with pytest.raises(EffectError, match=why):
        exchange(device, writes)
    disk.land(A)
    assert disk.cell(2) == EMPTY
    disk.set(Manner.WORKS, A)
    exchange(device, writes)
    assert disk.cell(2) == pad_to_cell(b"two")


@pytest.mark.parametrize(
    ("name", "why"), [("", "not a block device or a regular file"), ("fifo", "not a block"), ("none", "No such")]
)
def test_only_block_devices_and_files_are_opened(tmp_path, name, why):
    os.mkfifo(tmp_path / "fifo")
    with pytest.raises(EffectError, match=why):
        exchange(RawDevice(str(tmp_path / name), "write", PATIENT_S), [(0, pad_to_cell(b"x"))])


def test_workers_that_hang_are_bounded_across_processes_and_the_device_comes_back(disk, tmp_path):
    def device():
        return RawDevice(disk.device(A), "write", PATIENT_S, str(tmp_path / "lock"))

    devices = [device() for _ in range(WORKERS_MOST)]
    for each in devices:
        exchange(each)
    disk.set(Manner.HANGS, A)
    for each in devices:
        each.limit_s = 0.5
        with pytest.raises(EffectError, match="no answer within"):
            exchange(each, reads=[range(1)])
    with pytest.raises(EffectError, match="4 earlier calls still wait"):
        exchange(device())
    disk.set(Manner.WORKS, A)
    devices[0]._left[0].wait(PATIENT_S)
    assert exchange(device(), reads=[range(1)])[0] == EMPTY


def test_workers_that_hang_on_a_former_device_do_not_block_its_successor(disk, tmp_path):
    (name := tmp_path / "name").symlink_to(disk.device(A))
    devices = [RawDevice(str(name), "write", PATIENT_S, str(tmp_path / "lock")) for _ in range(WORKERS_MOST)]
    for each in devices:
        exchange(each)
    disk.set(Manner.HANGS, A)
    for each in devices:
        each.limit_s = 0.5
        with pytest.raises(EffectError, match="no answer within"):
            exchange(each, reads=[range(1)])
    name.unlink()
    name.symlink_to(disk.device(B))
    devices[0].limit_s = PATIENT_S
    assert exchange(devices[0], reads=[range(1)])[0] == EMPTY


def test_a_process_with_a_hanging_write_can_die_and_holds_nothing_afterwards(disk, tmp_path):
    (state := tmp_path / "state").touch()
    path = disk.device(A)
    disk.set(Manner.WRITES_HANG, A)
    daemon = subprocess.Popen([sys.executable, "-c", DAEMON, path, state], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    wait_for(lambda: disk.hanging(A), "its write hangs")
    daemon.kill()
    daemon.communicate(timeout=PATIENT_S)
    with state.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    assert disk.cell(1) == EMPTY
    disk.set(Manner.WORKS, A)
    wait_for(lambda: disk.cell(1) == pad_to_cell(b"old"), "the write lands after the death of its process")
