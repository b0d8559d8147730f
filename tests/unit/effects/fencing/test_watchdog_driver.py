"""The calls that a driver gets. Only long tests have a kernel with real drivers (tests/lab/fencing/test_watchdog_guest.py)."""

import asyncio
import errno
import os

import pytest

from corolistener.core.protocol.actions import FeedWatchdog
from corolistener.effects.fencing import watchdog_bmc as bmc
from corolistener.effects.fencing import watchdog_device as device
from corolistener.effects.fencing.watchdog import Mode, Watchdog
from corolistener.errors import EffectError


class Driver:
    """Has a timeout of 120 s and a pretimeout, and refuses a shorter timeout. Feeds appear in `file`, like writes."""

    def __init__(self, file):
        self.file = file
        self.identity = "i6300ESB timer"
        self.options = device.WDIOF_MAGICCLOSE
        self.sysfs = {}
        self.timer = None

    def ioctl(self, _, request, argument):
        if request == device.WDIOC_GETSUPPORT:
            return device.INFO.pack(self.options, 0, self.identity.encode())
        if request == device.WDIOC_GETPRETIMEOUT:
            return device.NUMBER.pack(9)
        if request == device.WDIOC_GETTIMEOUT:
            return device.NUMBER.pack(120)
        if request == device.WDIOC_SETTIMEOUT and device.NUMBER.unpack(argument)[0] < 120:
            raise OSError(errno.EINVAL, "Invalid argument")
        if request != device.WDIOC_SETOPTIONS or self.identity == device.IPMI:
            self.file.write(device.FOOD)
        return argument


@pytest.fixture
def driver(tmp_path, monkeypatch):
    with open(tmp_path / "feeds", "wb", buffering=0) as file:
        made = Driver(file)
        monkeypatch.setattr(device.fcntl, "ioctl", made.ioctl)
        monkeypatch.setattr(device.sysfs, "read_attribute", lambda _, name: made.sysfs.get(name))
        monkeypatch.setattr(bmc, "query_timer", lambda: made.timer)
        monkeypatch.setattr(bmc, "can_be_asked", lambda: True)
        monkeypatch.setattr(bmc, "PATIENT_S", 0)
        monkeypatch.setattr(bmc, "HASTY_S", 0)
        yield made


@pytest.mark.parametrize(
    ("identity", "timer", "reset_ms"),
    [
        ("i6300ESB timer", None, 120_000),
        ("iTCO_wdt", None, 240_000),
        ("wdat_wdt", None, 240_000),
        ("IPMI", None, 150_000),
        ("IPMI", bmc.Timer(True, 300_000), 300_000),
    ],
)
def test_a_new_daemon_learns_the_time_of_the_reset_and_does_not_put_it_off(driver, identity, timer, reset_ms):
    driver.identity = identity
    driver.timer = timer
    dog = device.DeviceFile(os.devnull)
    assert dog.arm_or_adopt(driver.file.fileno(), 150_000).timeout_ms == reset_ms
    assert dog.set_timeout_at_most(10_000) == reset_ms
    assert driver.file.tell() == 0


@pytest.mark.parametrize(
    ("facts", "why"),
    [
        ({"options": 0}, "stops when this process ends"),
        ({"options": device.WDIOF_MAGICCLOSE | device.WDIOF_ALARMONLY}, "only raises an alarm"),
        ({"identity": "iamt_wdt"}, "only raises an alarm"),
        ({"identity": "IPMI"}, "does not confirm"),
        ({"identity": "IPMI", "timer": bmc.Timer(False, 120_000)}, "does not confirm"),
        ({"sysfs": {"state": "active"}}, "already armed"),
    ],
)
def test_a_device_that_would_not_reset_in_time_is_refused(driver, facts, why):
    vars(driver).update(facts)
    with pytest.raises(EffectError, match=why):
        device.DeviceFile(os.devnull).arm_or_adopt(None, 120_000)


@pytest.mark.parametrize(("timer", "reset_ms"), [(bmc.Timer(False, 120_000), 0), (bmc.Timer(True, 300_000), 300_000)])
def test_the_core_learns_of_a_bmc_that_stays_altered(driver, timer, reset_ms):
    async def told():
        dog = Watchdog(Mode.REQUIRED, device.DeviceFile(os.devnull), 120_000)
        await dog.open()
        driver.timer = timer
        for _ in range(device.BMC_FEEDS + device.REFUSALS_MOST):
            outcome = await dog.perform(FeedWatchdog(1, None))
        return dict(outcome.facts)

    driver.identity = "IPMI"
    driver.timer = bmc.Timer(True, 120_000)
    assert asyncio.run(told()).get("timeout_ms") == str(reset_ms)
