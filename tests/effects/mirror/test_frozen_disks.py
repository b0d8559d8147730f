"""The test of a frozen primary's disk. tests/lab/rack/test_mirror_dead_disks.py plays it on real DRBD."""

import asyncio
import os

import pytest

from corolistener.effects.mirror import frozen_disks, names

BOTH = ("data", "meta")
LOOKS = 1000


@pytest.fixture
def frozen(machine, places, monkeypatch):
    machine.do("connect promote")
    monkeypatch.setattr(frozen_disks, "EVERY_S", 0.01)
    monkeypatch.setattr(names, "volume_path", lambda *_: str(places / "data"))
    monkeypatch.setattr(names, "meta_path", lambda *_: str(places / "meta"))
    machine.drbd.suspended = "fencing"
    return machine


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
    monkeypatch.setattr(frozen_disks, "SILENCE_S", 0.01)
    os.mkfifo(places / "meta")
    frozen.look()
    try:
        assert comes_to_post(frozen, failing=True)
        frozen.drbd.suspended = "no"
        assert not frozen.look()[0].failing
    finally:
        os.close(os.open(places / "meta", os.O_RDWR))
