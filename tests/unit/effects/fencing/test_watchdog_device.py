"""The choice among several watchdogs. No emulator has Intel AMT, so a directory stands in for sysfs."""

import pytest

from corolistener.effects.fencing import watchdog_sysfs
from corolistener.effects.fencing.watchdog_device import USUAL, preferred_device_path


@pytest.mark.parametrize("first", ["iamt_wdt", "iTCO_wdt", "HPE iLO2+ HW Watchdog Timer", "SP5100 TCO timer"])
def test_the_named_module_goes_before_a_driver_that_was_loaded_unasked(tmp_path, monkeypatch, first):
    for number, identity in enumerate((first, "Software Watchdog", "IT87 WDT")):
        (tmp_path / f"watchdog{number}").mkdir()
        (tmp_path / f"watchdog{number}/identity").write_text(f"{identity}\n")
    monkeypatch.setattr(watchdog_sysfs, "WATCHDOGS", tmp_path)
    monkeypatch.setattr(watchdog_sysfs, "FIRST", 0)  # not the device of this machine
    assert preferred_device_path(USUAL, "softdog") == "/dev/watchdog1"
    assert preferred_device_path(USUAL, "it87_wdt") == "/dev/watchdog2"
    assert preferred_device_path(USUAL, "absent_wdt") == USUAL
    assert preferred_device_path(USUAL, None) == USUAL
    assert preferred_device_path("/dev/watchdog0", "softdog") == "/dev/watchdog0"
