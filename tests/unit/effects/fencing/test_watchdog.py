"""Tests when the watchdog is used and which calls it gets, without hardware. tests/lab/kernel_guest.py uses a real kernel."""

import asyncio
import errno
import os
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog, SwitchWatchdog
from corolistener.core.protocol.events import Result
from corolistener.effects.fencing import watchdog_device
from corolistener.effects.fencing.watchdog import Mode, Taken, Watchdog
from corolistener.effects.fencing.watchdog_device import DeviceFile
from corolistener.errors import EffectError
from corolistener.ids import Ticket

LIMIT_S = 60
FEED, DISARM = FeedWatchdog(Ticket(1), None), DisarmWatchdog(Ticket(2))
REST, WAKE = SwitchWatchdog(Ticket(3), False), SwitchWatchdog(Ticket(4), True)


class Drawn:
    """A fake device that records the calls. A feed waits until `answers` is set."""

    def __init__(self, timeout_ms: int = 10_000, stoppable: bool = True, descriptor: int | None = 7) -> None:
        self._timeout_ms, self._stoppable, self._descriptor = timeout_ms, stoppable, descriptor
        self.done: list[str] = []
        self.threads: set[int] = set()
        self.asked, self.answers = threading.Event(), threading.Event()
        self.answers.set()

    def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
        self._note("adopt" if kept is not None else "arm")
        descriptor = kept if kept is not None else self._descriptor
        return Taken("drawn", self._timeout_ms, kept is not None, self._stoppable, descriptor)

    def feed(self) -> None:
        self._note("feed")
        self.asked.set()
        self.answers.wait(LIMIT_S)

    def stop(self) -> None:
        if not self._stoppable:
            raise EffectError("stop", "nowayout")
        self._note("stop")

    def release(self) -> None:
        self._note("release")

    def _note(self, what: str) -> None:
        self.done.append(what)
        self.threads.add(threading.get_ident())


def told(device: Drawn, what: str) -> Callable[..., bool]:
    """Return a fake descriptor store that records its calls in the device's call list, so that tests can check the order."""

    def tell(*descriptor: int) -> bool:
        device.done.append(" ".join((what, *map(str, descriptor))))
        return True

    return tell


@pytest.mark.parametrize("mode", [Mode.REQUIRED, Mode.AUTOMATIC])
def test_armed_kept_fed_and_disarmed(mode: Mode) -> None:
    device = Drawn(9000)

    async def story() -> None:
        dog = Watchdog(mode, device, 10_000, keep=told(device, "keep"), forget=told(device, "forget"))
        assert await dog.open() == 9000
        facts = dict(dog.found)
        assert (facts["timeout_ms"], facts["asked_ms"], facts["kept"], facts["adopted"]) == ("9000", "10000", "yes", "no")
        assert (await dog.perform(FEED)).result is Result.DONE
        assert (await dog.perform(DISARM)).facts == (("stopped", "yes"),)
        assert (await dog.perform(DISARM)).facts == (("armed", "no"),)
        with pytest.raises(EffectError, match="no watchdog is armed"):
            await dog.perform(FEED)
        await dog.close()

    asyncio.run(story())
    assert device.done == ["arm", "keep 7", "feed", "forget", "stop", "release"]
    assert len(device.threads) == 1
    assert threading.get_ident() not in device.threads


@pytest.mark.parametrize("mode", list(Mode))
def test_a_descriptor_that_was_kept_is_adopted_in_every_mode_and_not_fed(mode: Mode) -> None:
    """An armed watchdog is taken over regardless of the mode and its timeout, because the other members rely on it."""
    device = Drawn(3000)

    async def story() -> None:
        dog = Watchdog(mode, device, 10_000, longer_than_ms=5000, kept=9, keep=told(device, "keep"))
        assert await dog.open() == 3000
        assert dict(dog.found)["adopted"] == "yes"
        await dog.close()

    asyncio.run(story())
    assert device.done == ["adopt"]


@pytest.mark.parametrize(("stoppable", "between"), [(True, ["forget", "stop", "release", "arm", "keep 7"]), (False, ["feed"])])
def test_it_rests_if_it_can_be_stopped(stoppable: bool, between: list[str]) -> None:
    device = Drawn(stoppable=stoppable)

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000, keep=told(device, "keep"), forget=told(device, "forget"))
        await dog.open()
        for action in (REST, FEED, WAKE, WAKE, FEED):
            assert (await dog.perform(action)).result is Result.DONE

    asyncio.run(story())
    assert device.done == ["arm", "keep 7", *between, "feed"]


def test_it_does_not_wake_with_a_longer_timeout_than_was_announced() -> None:
    device = Drawn(3000)

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000)
        await dog.open()
        await dog.perform(REST)
        device._timeout_ms = 4000
        with pytest.raises(EffectError, match="4000 ms, not 3000 ms"):
            await dog.perform(WAKE)

    asyncio.run(story())
    assert device.done == ["arm", "stop", "release"] * 2


@pytest.mark.parametrize(
    ("takes", "asked_s", "has_s"),
    [
        (lambda s: s, 60, 60),
        (lambda s: s if s <= 31 else 0, 60, 31),
        (lambda s: -(-s // 8) * 8, 60, 56),
        (lambda s: 0, 60, 10),
        (lambda s: s if s >= 8 else 0, 5, 8),
    ],
)
def test_a_new_timeout_is_the_longest_that_the_device_has(takes, asked_s: int, has_s: int, monkeypatch) -> None:
    """The driver accepts all, has a limit, rounds up, has a fixed timeout, or a minimum. The new timeout outlasts a rest."""
    timeout_s = 10

    def ioctl(_: int, request: int, argument: bytes) -> bytes:
        nonlocal timeout_s
        if request == watchdog_device.WDIOC_GETSUPPORT:
            return watchdog_device.INFO.pack(watchdog_device.WDIOF_MAGICCLOSE, 0, b"drawn")
        if request == watchdog_device.WDIOC_SETTIMEOUT:
            if not (taken_s := takes(watchdog_device.NUMBER.unpack(argument)[0])):
                raise OSError(errno.EINVAL, "Invalid argument")
            timeout_s = taken_s
        return watchdog_device.NUMBER.pack(timeout_s * (request == watchdog_device.WDIOC_GETTIMEOUT))

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, DeviceFile(os.devnull), 10_000)
        await dog.open()
        assert dict((await dog.perform(replace(FEED, timeout_ms=asked_s * 1000))).facts)["timeout_ms"] == str(has_s * 1000)
        for action in (REST, WAKE, DISARM):
            await dog.perform(action)

    monkeypatch.setattr(watchdog_device.fcntl, "ioctl", ioctl)
    asyncio.run(story())
    assert timeout_s == has_s


def test_close_leaves_it_ticking() -> None:
    device = Drawn()

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000)
        await dog.open()
        await dog.close()

    asyncio.run(story())
    assert device.done == ["arm"]


def test_off_touches_nothing() -> None:
    device = Drawn()

    async def story() -> int:
        dog = Watchdog(Mode.OFF, device, 10_000)
        timeout_ms = await dog.open()
        assert (await dog.perform(DISARM)).result is Result.DONE
        await dog.close()
        return timeout_ms

    assert asyncio.run(story()) == 0
    assert device.done == []


def test_a_bmc_does_not_replace_a_resting_watchdog_whose_feeds_were_prompt() -> None:
    class Replaced(Drawn):
        def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
            identity = watchdog_device.IPMI if self.done else "drawn"
            return replace(super().arm_or_adopt(kept, timeout_ms), identity=identity)

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, Replaced(), 10_000)
        await dog.open()
        assert not dog.feeds_slowly
        await dog.perform(REST)
        with pytest.raises(EffectError, match="IPMI has replaced drawn"):
            await dog.perform(WAKE)
        assert dog.feeds_slowly

    asyncio.run(story())


def test_a_timeout_shorter_than_a_restart_is_of_no_use() -> None:
    device = Drawn(5000)

    async def story() -> None:
        dog = Watchdog(Mode.AUTOMATIC, device, 10_000, longer_than_ms=5000, keep=told(device, "keep"))
        assert await dog.open() == 0
        assert "a timeout of 5000 ms" in dict(dog.found)["unused"]
        with pytest.raises(EffectError, match="a timeout of 5000 ms"):
            await Watchdog(Mode.REQUIRED, device, 10_000, longer_than_ms=5000).open()

    asyncio.run(story())
    assert device.done == ["arm", "stop", "release"] * 2


def test_it_wakes_with_a_timeout_that_later_settings_have_allowed() -> None:
    class Settable(Drawn):
        def set_timeout_at_most(self, timeout_ms):
            self._timeout_ms = timeout_ms
            return timeout_ms

    device = Settable()

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000, longer_than_ms=5000)
        await dog.open()
        for action in (replace(FEED, timeout_ms=5000), REST, WAKE, FEED):
            await dog.perform(action)
        await dog.close()

    asyncio.run(story())
    assert device.done[-2:] == ["arm", "feed"]


def test_a_watchdog_whose_descriptor_cannot_be_kept_is_not_used() -> None:
    def keep(descriptor):
        raise OSError("no holder")

    device = Drawn(10_000)
    dog = Watchdog(Mode.AUTOMATIC, device, 10_000, keep=keep)
    assert asyncio.run(dog.open()) == 0
    assert "a restart of the daemon would reset the machine: no holder" in dict(dog.found)["unused"]
    assert device.done == ["arm", "stop", "release"]


def test_a_pretimeout_that_stays_on_shortens_the_time_for_a_restart() -> None:
    class Early(Drawn):
        def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
            return replace(super().arm_or_adopt(kept, timeout_ms), pretimeout_ms=9000)

    device = Early()
    with pytest.raises(EffectError, match="10000 ms less a pretimeout of 9000 ms, and a restart may take 5000 ms"):
        asyncio.run(Watchdog(Mode.REQUIRED, device, 10_000, longer_than_ms=5000).open())
    assert device.done == ["arm", "stop", "release"]


def test_a_short_timeout_is_better_than_a_certain_reset() -> None:
    """A watchdog that cannot be stopped is used whatever its timeout, because it is already running."""
    device = Drawn(5000, stoppable=False)

    async def story() -> None:
        dog = Watchdog(Mode.AUTOMATIC, device, 10_000, longer_than_ms=5000)
        assert await dog.open() == 5000
        await dog.perform(FEED)

    asyncio.run(story())
    assert device.done == ["arm", "feed"]


def test_one_that_cannot_be_stopped_stays_armed() -> None:
    """Disarming fails, and the descriptor stays in the store."""
    device = Drawn(stoppable=False)

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000, keep=told(device, "keep"), forget=told(device, "forget"))
        await dog.open()
        with pytest.raises(EffectError, match="nowayout"):
            await dog.perform(DISARM)
        await dog.perform(FEED)

    asyncio.run(story())
    assert device.done == ["arm", "keep 7", "feed"]


def test_a_device_that_hangs_delays_neither_the_loop_nor_the_next_feed() -> None:
    """A feed is rejected while an earlier feed hangs, because a queued feed might reach the device later than permitted."""
    device = Drawn()

    async def story() -> None:
        dog = Watchdog(Mode.REQUIRED, device, 10_000)
        await dog.open()
        device.answers.clear()
        hanging = asyncio.create_task(dog.perform(FEED))
        assert await asyncio.to_thread(device.asked.wait, LIMIT_S)
        hanging.cancel()  # simulates the cancellation when the action times out
        with pytest.raises(EffectError, match="has not answered"):
            await dog.perform(FEED)
        device.answers.set()
        await dog.perform(DISARM)  # runs in the same thread, so it waits for the hanging feed

    asyncio.run(story())
    assert device.done == ["arm", "feed", "stop", "release"]


@pytest.mark.parametrize(
    ("path", "why"),
    [
        ("missing", "No such file or directory: load the driver"),
        ("plain", "is not a device"),
        ("/dev/null", "it does not behave as a watchdog"),
        ("plain/watchdog", "Not a directory"),
    ],
)
def test_what_is_no_watchdog(tmp_path: Path, path: str, why: str) -> None:
    """If the watchdog is required, the error suggests a remedy.

    In automatic mode, the problem is logged and the timeout is 0.
    """
    (tmp_path / "plain").touch()
    device = DeviceFile(str(tmp_path / path))

    async def story() -> None:
        with pytest.raises(EffectError, match=why):
            await Watchdog(Mode.REQUIRED, device, 10_000).open()
        dog = Watchdog(Mode.AUTOMATIC, device, 10_000)
        assert await dog.open() == 0
        assert why in dict(dog.found)["unused"]
        assert dict(dog.found)["mode"] == "automatic"

    asyncio.run(story())


def test_a_kept_descriptor_that_is_no_watchdog() -> None:
    """The error is reported, and no other device is opened instead."""
    descriptor = os.open("/dev/null", os.O_WRONLY)
    os.set_inheritable(descriptor, True)
    try:
        with pytest.raises(EffectError, match="it does not behave as a watchdog"):
            DeviceFile("/dev/null").arm_or_adopt(descriptor, 10_000)
        assert not os.get_inheritable(descriptor)
    finally:
        os.close(descriptor)
