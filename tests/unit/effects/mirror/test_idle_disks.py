"""The test of a disconnected copy's disk. tests/lab/rack/test_mirror_dead_disks.py plays it on real DRBD."""

import asyncio
import os

import pytest

from corolistener.effects.mirror import idle_disks, names
from corolistener.effects.mirror.effect import MirrorEffect
from corolistener.host import workers

BOTH = ("data", "meta")
LOOKS = 1000


@pytest.fixture
def frozen(machine, places, monkeypatch):
    machine.do("connect promote")
    monkeypatch.setattr(idle_disks, "EVERY_S", 0.01)
    monkeypatch.setattr(names, "volume_path", lambda *_: str(places / "data"))
    monkeypatch.setattr(names, "meta_path", lambda *_: str(places / "meta"))
    machine.drbd.suspended = "fencing"
    return machine


@pytest.fixture
def spawned(monkeypatch):
    processes = []
    spawn = workers.spawn

    def recorded(*arguments):
        line, process = spawn(*arguments)
        processes.append(process)
        return line, process

    monkeypatch.setattr(workers, "spawn", recorded)
    return processes


def spoil(places, volumes):
    """A read of an empty file is short, which counts as a failure."""
    for name in BOTH:
        (places / name).write_bytes(b"" if name in volumes else bytes(1 << 16))


def comes_to_post(machine, failing):
    for _ in range(LOOKS):
        if machine.posted[-1].copies[0].failing == failing:
            return True
        machine.wait(asyncio.sleep(0.01))
    return False


@pytest.mark.parametrize("still_bad", [(), ("data",), ("meta",)])
def test_a_disk_fails_until_one_volume_answers(frozen, places, still_bad):
    spoil(places, BOTH)
    frozen.look()
    assert comes_to_post(frozen, failing=True)
    spoil(places, still_bad)
    assert comes_to_post(frozen, failing=False)


def test_a_silent_disk_fails_until_the_freeze_ends(frozen, places, monkeypatch):
    monkeypatch.setattr(idle_disks, "SILENCE_S", 0.01)
    os.mkfifo(places / "meta")
    frozen.look()
    try:
        assert comes_to_post(frozen, failing=True)
        frozen.drbd.suspended = "no"
        assert not frozen.look()[0].failing
    finally:
        os.close(os.open(places / "meta", os.O_RDWR))


def test_a_killed_worker_is_replaced(spawned, frozen, places):
    spoil(places, BOTH)
    frozen.look()
    assert comes_to_post(frozen, failing=True)
    spawned[-1].kill()
    spawned[-1].wait()
    seen = len(frozen.posted)
    for _ in range(LOOKS):
        if len(spawned) == 1:
            frozen.look()
    assert all(each.copies[0].failing for each in frozen.posted[seen:])
    spoil(places, ())
    assert comes_to_post(frozen, failing=False)
    spoil(places, BOTH)
    assert comes_to_post(frozen, failing=True)


def test_the_next_daemon_knows_a_bad_disk_from_its_first_report(frozen, places):
    spoil(places, BOTH)
    frozen.look()
    assert comes_to_post(frozen, failing=True)
    site = frozen.effect._steps._site
    frozen.wait(frozen.effect.close())
    frozen.posted.clear()
    frozen.effect = MirrorEffect(site, frozen.posted.append, frozen.bugs.append)
    frozen.wait(frozen.start())
    frozen.look()
    assert all(each.copies[0].failing for each in frozen.posted)
    spoil(places, ())
    assert comes_to_post(frozen, failing=False)


def test_a_brief_meeting_does_not_clear_a_bad_disk(frozen, places):
    spoil(places, BOTH)
    frozen.look()
    assert comes_to_post(frozen, failing=True)
    frozen.drbd.meet("UpToDate")
    frozen.drbd.suspended = "no"
    assert not frozen.look()[0].failing
    seen = len(frozen.posted)
    frozen.drbd.peer_disk = None
    frozen.drbd.connection = "Connecting"
    frozen.drbd.suspended = "fencing"
    frozen.look()
    assert frozen.posted[seen].copies[0].failing
