"""The choice among several watchdogs. No emulator has Intel AMT, so a directory stands in for sysfs."""

import pytest

from corolistener.effects.fencing import watchdog_sysfs
from corolistener.effects.fencing.watchdog_device import USUAL, preferred_device_path


@pytest.mark.parametrize(
    ("first", "used"), [("iamt_wdt", "/dev/watchdog1"), ("iTCO_wdt", "/dev/watchdog1"), ("HPE iLO2+", USUAL)]
)
def test_the_named_module_goes_before_a_driver_that_was_loaded_unasked(tmp_path, monkeypatch, first, used):
    for number, identity in enumerate((first, "Software Watchdog")):
        (tmp_path / f"watchdog{number}").mkdir()
        (tmp_path / f"watchdog{number}/identity").write_text(f"{identity}\n")
    monkeypatch.setattr(watchdog_sysfs, "WATCHDOGS", tmp_path)
    monkeypatch.setattr(watchdog_sysfs, "FIRST", 0)  # not the device of this machine
    assert preferred_device_path(USUAL, "softdog") == used
    assert preferred_device_path(USUAL, None) == USUAL
    assert preferred_device_path("/dev/watchdog0", "softdog") == "/dev/watchdog0"
