"""Detects the kernels whose DRBD dereferences a null pointer when a read of the local disk fails (CVE-2026-23285).

Only the release's number is judged. A vendor's kernel that has the fix under an older number counts as affected.
"""

import contextlib
import os
import re
from pathlib import Path

MODULE_VERSION = Path("/sys/module/drbd/version")
FIRST_AFFECTED = (6, 4)
FIRST_SOUND = (7, 0)
FIXED_IN = {(6, 6): 130, (6, 12): 77, (6, 18): 17, (6, 19): 7}
"""The first release with the fix, for each series in between that has got it."""


def read_error_risk() -> str:
    """Return why a bad sector can crash this kernel, with the remedy, or ''."""
    if is_nine():
        return ""  # it is not the kernel's own module, so the kernel's number says nothing about it
    return risk_of(os.uname().release)


def risk_of(release: str) -> str:
    """Judge the DRBD of a release as `uname -r` prints it."""
    numbers = re.match(r"(\d+)\.(\d+)(?:\.(\d+))?", release)
    if numbers is None:
        return ""
    major, minor, patch = map(int, numbers.groups("0"))
    series = (major, minor)
    if not FIRST_AFFECTED <= series < FIRST_SOUND:
        return ""
    if series not in FIXED_IN:
        sound = "{}.{}".format(*FIRST_SOUND)
    elif patch < FIXED_IN[series]:
        sound = f"{major}.{minor}.{FIXED_IN[series]}"
    else:
        return ""
    return f"DRBD in Linux {release} can crash this host if it reads a bad sector (CVE-2026-23285): boot Linux {sound} or later"


def is_nine() -> bool:
    """Return whether the loaded module is newer than DRBD 8.4."""
    with contextlib.suppress(OSError):
        return not MODULE_VERSION.read_text().startswith("8.")
    return False
