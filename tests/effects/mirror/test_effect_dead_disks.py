"""The test of a frozen primary's disk. tests/lab/rack/test_mirror_dead_disks.py plays it on real DRBD."""

import asyncio
import contextlib

import pytest

from corolistener.core.protocol.events import Result
from corolistener.effects.mirror import run_files
from corolistener.errors import EffectError

BOTH = ("mirror-web", "mirror-web.meta")
LIMIT_S = 30


@pytest.fixture
def frozen(machine):
    machine.do("connect promote")
    machine.drbd.suspended = "fencing"
    machine.look()
    return machine


def spoil(machine, volumes):
    """A read of an empty file is short, which counts as a failure."""
    for name in BOTH:
        machine.lvm.write(b"" if name in volumes else bytes(1 << 16), name)


def test_a_dead_disk_is_found_and_loses_its_link_first(frozen):
    async def detach():
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LIMIT_S):
                return await links.get()

    links = asyncio.Queue()
    frozen.during["detach"] = lambda: links.put_nowait(frozen.drbd.connection)
    spoil(frozen, BOTH)
    assert frozen.wait(detach()) == "StandAlone"
    assert frozen.drbd.disk == "Diskless"


@pytest.mark.parametrize("volumes", [(), BOTH[:1], BOTH[1:]])
def test_one_bad_sector_detaches_nothing(frozen, volumes):
    spoil(frozen, volumes)
    frozen.wait(frozen.effect._test_disk("web"))
    assert (frozen.drbd.disk, frozen.drbd.connection) == ("UpToDate", "Connecting")


def test_a_disk_with_a_permit_is_left_to_drbd(frozen):
    frozen.do("permit")
    spoil(frozen, BOTH)
    frozen.wait(frozen.effect._test_disk("web"))
    assert frozen.drbd.disk == "UpToDate"


def test_a_disk_that_has_just_met_its_peer_is_left_to_drbd(frozen):
    spoil(frozen, BOTH)
    frozen.drbd.meet("UpToDate")
    frozen.wait(frozen.effect._test_disk("web"))
    assert (frozen.drbd.disk, frozen.drbd.connection) == ("UpToDate", "Connected")


def test_a_permit_that_comes_during_the_detach_is_refused(frozen):
    permits = []
    frozen.during["detach"] = lambda: permits.append(asyncio.create_task(frozen.perform("permit")))
    frozen.failing.add("connect")  # so DRBD goes on waiting for its handler
    spoil(frozen, BOTH)
    with contextlib.suppress(EffectError):
        frozen.wait(frozen.effect._test_disk("web"))
    frozen.wait(asyncio.wait(permits))
    assert permits[0].result().result is Result.FAILED
    assert not run_files.permits()
