"""Detects the kernels whose DRBD dereferences a null pointer when a read of the local disk fails (CVE-2026-23285).

The release's number decides, unless the changelog of the kernel's package names the fix: Ubuntu keeps its numbers.
"""

import contextlib
import glob
import gzip
import os
import re
import zlib
from pathlib import Path

MODULE_VERSION = Path("/sys/module/drbd/version")
FIRST_AFFECTED = (6, 4)
FIRST_SOUND = (7, 0)
FIXED_IN = {(6, 6): 130, (6, 12): 77, (6, 18): 17, (6, 19): 7}
"""The first release with the fix, for each series in between that has got it."""
DOCS = Path("/usr/share/doc")
NAMES_OF_FIX = (b"CVE-2026-23285", b"drbd: fix null-pointer dereference on local read error")


def read_error_risk() -> str:
    """Return why a bad sector can crash this kernel, with the remedy, or ''."""
    if is_drbd_9_loaded():
        return ""  # it is not the kernel's own module, so the kernel's number says nothing about it
    release = os.uname().release
    risk = risk_of_release(release)
    if risk and _changelog_names_fix(release):
        return ""
    return risk


def _changelog_names_fix(release: str) -> bool:
    """Search the packages of this release, such as linux-modules-RELEASE. Those of other installed kernels do not count."""
    for path in DOCS.glob(f"linux-*-{glob.escape(release)}/changelog.Debian*.gz"):
        with contextlib.suppress(OSError, EOFError, zlib.error):
            text = gzip.decompress(path.read_bytes())
            if any(name in text for name in NAMES_OF_FIX):
                return True
    return False


def risk_of_release(release: str) -> str:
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


def is_drbd_9_loaded() -> bool:
    """Return whether the loaded module is newer than DRBD 8.4."""
    with contextlib.suppress(OSError):
        return not MODULE_VERSION.read_text().startswith("8.")
    return False
