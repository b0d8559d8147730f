"""The attributes of a watchdog in sysfs. Reading them neither arms nor feeds the device."""

import os
from pathlib import Path

WATCHDOGS = Path("/sys/class/watchdog")
WDIOF_CARDRESET = 0x20
FIRST = os.makedev(10, 130)
"""Device number of /dev/watchdog, the old name of the first watchdog."""


def device_directory(device: int) -> Path:
    """Return the directory of the watchdog with this device number."""
    own = Path(f"/sys/dev/char/{os.major(device)}:{os.minor(device)}")
    first = WATCHDOGS / "watchdog0"
    # If ipmi_watchdog has /dev/watchdog, watchdog0 is a different piece of hardware.
    if device == FIRST and (own / "device").exists() == (first / "device").exists():
        return first
    return own


def read_attribute(device: int, name: str) -> str | None:
    """Read an attribute. Returns None if the attribute is missing (old drivers, no CONFIG_WATCHDOG_SYSFS)."""
    return read_stripped_text(device_directory(device) / name)


def read_stripped_text(path: Path) -> str | None:
    """Read a file of sysfs. Returns None if the file is missing."""
    try:
        return path.read_text(encoding="ascii").strip()
    except OSError:
        return None


def watchdog_ended_last_boot() -> bool:
    """Return whether a driver reports that its watchdog has ended the last boot. softdog and others never do."""
    found = (read_stripped_text(each) or "" for each in WATCHDOGS.glob("watchdog*/bootstatus"))
    return any(each.isdecimal() and int(each) & WDIOF_CARDRESET for each in found)
