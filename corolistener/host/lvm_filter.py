"""Hides the devices of mirrors from the host's LVM. Blocks. A purge removes the same lines (debian/*.postrm).

Otherwise `lvs` hangs on a frozen mirror, and udev activates a guest's own volume group, which keeps the mirror open.
"""

import contextlib
import re
import subprocess
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.host.programs import ENVIRONMENT
from corolistener.host.undo import MOST

CONF = Path("/etc/lvm/lvmlocal.conf")
MAIN_CONF = Path("/etc/lvm/lvm.conf")
DEVICES_FILE = Path("/etc/lvm/devices/system.devices")
RULE = '"r|^/dev/drbd7[45][0-9][0-9]$|"'
"""Only the minors of mirrors, because the user may have physical volumes on other DRBD devices."""
LINES = f"\n# corolistener: LVM must not open mirrors.\ndevices {{ global_filter = [ {RULE} ] }}\n".encode()
NAMES = ("/dev/drbd7400", "/dev/block/147:7400", "/dev/mirror/name")
"""The names under which LVM finds one mirror."""
SETS_FILTER = re.compile(rb"(?m)^[^#\n]*\bglobal_filter\s*=")
LIMIT_S = 20.0


def hides_mirrors() -> bool:
    """Return whether LVM ignores mirrors. Raises EffectError."""
    return _uses_devices_file() or rejects_mirrors(_read_lvm_setting("global_filter"))


def rejects_mirrors(value: str) -> bool:
    """Return whether a filter rejects a mirror. The first match decides about a name, and one accepted name admits a device."""
    rules = re.findall(r'"([ar]).(.*?)."', value)
    try:
        verdicts = {next((verdict for verdict, pattern in rules if re.search(pattern, name)), "") for name in NAMES}
    except re.error:
        return False
    return "r" in verdicts and "a" not in verdicts


def can_add() -> bool:
    """Return whether the filter is needed, and would replace no filter of the user's. Raises EffectError."""
    return not _uses_devices_file() and not _read_lvm_setting("global_filter")


def find_conflicting_filter() -> Path | None:
    """Return the file in which the user has set a global_filter beside ours. LVM uses only one. Raises EffectError."""
    before, ours, after = _read_text_and_owner(CONF)[0].partition(LINES)
    if not ours:
        return None
    for path, text in ((CONF, before + b"\n" + after), (MAIN_CONF, _read_text_and_owner(MAIN_CONF)[0])):
        if SETS_FILTER.search(text) and not _uses_devices_file():
            return path
    return None


def add() -> None:
    """Append the filter. LVM merges sections that have the same name. Raises EffectError."""
    text, owner = _read_text_and_owner(CONF)
    files.rewrite_conf(CONF, text + LINES, owner)


def remove() -> bool:
    """Undo `add`, unless the user has edited these lines. Return whether the file has changed. Raises EffectError."""
    text, owner = _read_text_and_owner(CONF)
    before, found, after = text.partition(LINES)
    if found:
        files.rewrite_conf(CONF, before + b"\n" + after if after else before, owner)
    return bool(found)


def _uses_devices_file() -> bool:
    """Return whether LVM uses a devices file. With a devices file, LVM opens only the devices in it, and ignores all
    filters."""
    return DEVICES_FILE.exists() and _read_lvm_setting("use_devicesfile", "full") == "1"


def _read_lvm_setting(key: str, kind: str = "current") -> str:
    """Return a setting of LVM, or '' if it is not set. This opens no device."""
    words = ["lvm", "config", "--typeconfig", kind, f"devices/{key}"]
    try:
        done = subprocess.run(words, capture_output=True, text=True, env=ENVIRONMENT, timeout=LIMIT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError("lvm config", str(error)) from None
    if done.returncode and "not found" not in done.stderr:
        raise EffectError("lvm config", " ".join(done.stderr.split()))
    return done.stdout.partition("=")[2].strip()


def _read_text_and_owner(path: Path) -> tuple[bytes, files.Owner]:
    try:
        with contextlib.suppress(FileNotFoundError):
            text, look = files.read_limited(path, MOST)
            return text, files.owner_of(look)
    except OSError as error:
        raise EffectError("read", files.describe_error(error, path)) from None
    return b"", files.Owner(0o644)
