"""Something else changes an armed BMC. lab/fencing/test_watchdog_guest.py has the real driver."""

import asyncio
import os

import pytest

from corolistener.core.protocol.actions import SwitchWatchdog
from corolistener.effects.fencing import watchdog_bmc, watchdog_loan
from corolistener.effects.fencing import watchdog_ioctls as calls
from corolistener.effects.fencing.watchdog import Mode, Watchdog
from corolistener.effects.fencing.watchdog_bmc import Timer
from corolistener.effects.fencing.watchdog_device import DeviceFile
from corolistener.effects.keeper import feeder, hold_files

from .test_watchdog import FEED

ARMED = Timer(True, 10_000)
OFF = Timer(False, 300_000)
LONGER = Timer(True, 300_000)


class Ipmi:
    timer = OFF
    driver_s = 10
    obeys = True

    def ioctl(self, descriptor, request, argument):
        if request == calls.WDIOC_GETSUPPORT:
            return calls.INFO.pack(0, 1, b"IPMI")
        (number,) = calls.NUMBER.unpack(argument)
        if request == calls.WDIOC_SETTIMEOUT:
            self.driver_s = number
        if request == calls.WDIOC_SETOPTIONS and self.obeys:
            self.timer = Timer(number == calls.WDIOS_ENABLECARD, 1000 * self.driver_s)
        return calls.NUMBER.pack(self.driver_s if request == calls.WDIOC_GETTIMEOUT else 0)


@pytest.fixture
def ipmi(monkeypatch):
    made = Ipmi()
    monkeypatch.setattr("fcntl.ioctl", made.ioctl)
    monkeypatch.setattr(watchdog_bmc, "query_timer", lambda: made.timer)
    monkeypatch.setattr(watchdog_bmc, "can_be_asked", lambda: True)
    return made


@pytest.mark.parametrize(
    ("change", "told"), [(OFF, []), (LONGER, []), (Timer(True, 2000), []), (OFF, ["forgotten", "0"]), (LONGER, ["300000"])]
)
def test_the_daemon_restores_the_timer_or_tells_the_true_one(ipmi, change, told):
    seen = []

    async def story():
        dog = Watchdog(Mode.REQUIRED, DeviceFile(os.devnull), 10_000, forget=lambda: seen.append("forgotten"))
        await dog.open()
        ipmi.timer = change
        ipmi.driver_s = change.timeout_ms // 1000
        ipmi.obeys = not told
        for _ in range(30):
            if facts := dict((await dog.perform(FEED)).facts):
                seen.append(facts["timeout_ms"])
        await dog.close()

    asyncio.run(story())
    assert seen == told
    assert told or ipmi.timer == ARMED


def test_a_silent_bmc_is_corrected_after_every_third_question(ipmi, monkeypatch):
    device = DeviceFile(os.devnull)
    device.arm_or_adopt(None, 10_000)
    monkeypatch.setattr(watchdog_bmc, "query_timer", lambda: None)
    for expected in (OFF, OFF, ARMED) * 2:
        ipmi.timer = OFF
        for _ in range(21):
            device.feed()
        assert ipmi.timer == expected


def test_the_next_daemon_does_not_correct_a_silent_bmc_at_every_feed(ipmi, monkeypatch):
    monkeypatch.setattr(watchdog_bmc, "query_timer", lambda: None)
    device = DeviceFile(os.devnull)
    device.arm_or_adopt(os.open(os.devnull, os.O_WRONLY), 10_000)
    for expected in (ARMED, OFF, OFF):
        ipmi.timer = OFF
        device.feed()
        assert ipmi.timer == expected


def test_an_unconfirmed_timeout_is_set_again_after_a_silent_adoption(ipmi, monkeypatch):
    monkeypatch.setattr(watchdog_bmc, "query_timer", lambda: None)
    device = DeviceFile(os.devnull)
    device.arm_or_adopt(os.open(os.devnull, os.O_WRONLY), 10_000)
    device.set_timeout_at_most(LONGER.timeout_ms)
    for _ in range(3):
        ipmi.timer = ARMED
        device.feed()
        assert ipmi.timer == LONGER


def test_a_timer_that_was_seen_wrong_is_set_until_the_bmc_confirms_it(ipmi, monkeypatch):
    device = DeviceFile(os.devnull)
    device.arm_or_adopt(None, 10_000)
    ipmi.timer = OFF
    for _ in range(20):
        device.feed()
    monkeypatch.setattr(watchdog_bmc, "query_timer", lambda: None)
    for _ in range(10):
        ipmi.timer = OFF
        device.feed()
        assert ipmi.timer == ARMED


def test_the_verdict_of_a_cancelled_feed_comes_with_the_next(ipmi):
    async def story():
        loop = asyncio.get_running_loop()
        dog = Watchdog(Mode.REQUIRED, DeviceFile(os.devnull), 10_000, forget=lambda: loop.call_soon_threadsafe(feed.cancel))
        await dog.open()
        ipmi.timer = OFF
        ipmi.obeys = False
        for _ in range(30):
            feed = asyncio.create_task(dog.perform(FEED))
            await asyncio.wait([feed])
        assert feed.cancelled()
        await dog.perform(SwitchWatchdog(0, on=True))  # it waits for the thread
        assert ("timeout_ms", "0") in (await dog.perform(FEED)).facts

    asyncio.run(story())


def test_the_keeper_restores_the_timer_while_it_may_feed(ipmi, tmp_path, monkeypatch):
    monkeypatch.setattr(watchdog_loan, "borrow_descriptor", lambda run: os.open(os.devnull, os.O_WRONLY))
    hold_files.make_folder(str(tmp_path))
    keeper = feeder.Feeder(str(tmp_path))
    for allowed in (True, False, True):
        ipmi.timer = OFF
        keeper.request_feed(lambda allowed=allowed: allowed)
        for _ in range(20):
            keeper.serve_last_request()
        assert ipmi.timer == (ARMED if allowed else OFF)
