"""Runs the corosync binary to get its version, and to test whether it would start with a new corosync.conf (`corosync -t`).

The test finds errors that depend on the machine, such as a missing key file or an address that this node does not have.
"""

import contextlib
import os
import re
import shutil
import subprocess

from corolistener.coroconf.edit import add_section, remove_section
from corolistener.coroconf.tree import parse
from corolistener.errors import ConfigError
from corolistener.host import kernel

LIMIT_S = 1.0
"""Timeout for running corosync, which can hang in a DNS lookup if a name server is down."""
SILENT = (("to_stderr", "yes"), ("to_logfile", "no"), ("to_syslog", "no"))
"""The `logging` settings for `corosync -t`. With the file's own settings, the test would log a misleading exit message."""
LEAST = (3, 1, 3)
"""The oldest corosync that this program works with."""
VERSION = re.compile(r"version '(\d+)\.(\d+)\.(\d+)")
SAID = re.compile(r"error +\[\w+ *\] (?!Corosync Cluster Engine exiting)(.*)")


def find_corosync() -> str | None:
    """Return the path of corosync, or None if it is not installed. Also searches sbin, which is not in a normal user's PATH."""
    return shutil.which("corosync", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def installed_version(limit_s: float = LIMIT_S) -> tuple[int, int, int] | None:
    """Return the version of the installed corosync, or None if corosync is missing or prints no version.

    Blocks. Raises OSError if corosync cannot be run, and subprocess.TimeoutExpired after `limit_s`.
    """
    path = find_corosync()
    if path is None:
        return None
    said = subprocess.run([path, "-v"], capture_output=True, text=True, timeout=limit_s, check=False).stdout
    numbers = VERSION.search(said)
    return None if numbers is None else (int(numbers[1]), int(numbers[2]), int(numbers[3]))


def why_too_old(found: tuple[int, int, int]) -> str:
    """Return why this version of corosync cannot be used, or ''."""
    shown, least = (".".join(map(str, each)) for each in (found, LEAST))
    return f"corosync {shown} is too old: install {least} or newer" if found < LEAST else ""


def why_only_new_is_rejected(old: bytes, new: bytes) -> str:
    """Return the reason if corosync on this node would reject `new` but accept `old`, otherwise "". Blocks.

    The result is also "" if corosync rejects both files, or if the test times out. These cases must not prevent a configuration
    change.
    """
    why = why_config_is_rejected(new)
    with contextlib.suppress(ConfigError):  # `old` cannot be parsed
        return why if why and why_config_is_rejected(old) == "" else ""
    return ""


def why_config_is_rejected(text: bytes, limit_s: float | None = None) -> str | None:
    """Test whether corosync would start with this file on this node. Returns the error, or "". Blocks. Raises ConfigError.

    Returns None if corosync is not installed, or does not answer within `limit_s` (default: LIMIT_S).
    """
    path = find_corosync()
    if path is None:
        return None
    document = parse(text)
    while found := document.sections("logging"):
        document = remove_section(document, found[-1])
    document = add_section(document, document.root, "logging", SILENT)
    with open(kernel.create_memory_file("corosync.conf"), "wb") as file:
        file.write(document.to_bytes())
        file.flush()
        command = [path, "-t", "-c", f"/proc/self/fd/{file.fileno()}"]
        try:
            done = subprocess.run(
                command, pass_fds=(file.fileno(),), capture_output=True, timeout=limit_s or LIMIT_S, check=False
            )
        except (OSError, subprocess.TimeoutExpired):
            return None
    if done.returncode == 0:
        return ""
    told = SAID.search(done.stderr.decode(errors="replace"))
    return told[1].strip() if told else f"corosync exited with status {done.returncode}"
