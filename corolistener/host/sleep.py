"""Keeps a member from sleeping. No watchdog runs during a sleep, so the host would wake up with VMs that run elsewhere.

We use sleep.conf. logind reads it before it announces a sleep, and systemd-sleep reads it again before it acts (systemd 252 to
262). With a masked sleep.target, logind would announce the sleep first, and NetworkManager would take the links down. An
inhibitor would end with its process, and does not stop `systemctl start suspend.target`.
"""

import contextlib
import os
import re
import subprocess
from pathlib import Path

from corolistener.host import files, systemd

DROP_IN = Path("/etc/systemd/sleep.conf.d/zz-corolistener.conf")
"""The last file by name wins."""
TEXT = b"""\
# A member of a corolistener cluster must not sleep. `corolistener leave` deletes this file.
[Sleep]
AllowSuspend=no
AllowHibernation=no
AllowHybridSleep=no
AllowSuspendThenHibernate=no
"""
"""Only a file with exactly this text is ours. The packages' scripts for a removal have its checksum."""
ALLOW = re.compile(r"\s*(Allow(?:Suspend|Hibernation|HybridSleep|SuspendThenHibernate))\s*=\s*(\S*)\s*")
FALSE = ("0", "no", "n", "false", "f", "off")


def forbid() -> None:
    """Write the drop-in, unless a file has its name. `check` reports a failure. Blocks."""
    if not systemd.is_running() or os.path.lexists(DROP_IN):
        return
    with contextlib.suppress(OSError):
        DROP_IN.parent.mkdir(mode=0o755, exist_ok=True)
        files.write_atomically(DROP_IN, TEXT, files.Owner(0o644), DROP_IN.with_name(f".{DROP_IN.name}.new"), replace=False)


def allow() -> None:
    """Delete the drop-in, unless a user has changed it. Blocks."""
    with contextlib.suppress(OSError):
        if DROP_IN.read_bytes() == TEXT:
            DROP_IN.unlink()
            DROP_IN.parent.rmdir()  # fails if it has other files


def read_configuration(timeout_s: float) -> str | None:
    """Return sleep.conf and its drop-ins in systemd's order; None if systemd is too old to tell. Raises TimeoutExpired."""
    words = ["systemd-analyze", "cat-config", "systemd/sleep.conf"]
    try:
        return subprocess.run(words, capture_output=True, text=True, errors="replace", timeout=timeout_s, check=True).stdout
    except (FileNotFoundError, subprocess.CalledProcessError):
        return None


def permissive_settings(configuration: str) -> dict[str, str]:
    """Return each setting that allows a sleep, with the file that sets it, or with '' for a default."""
    allowing = {"AllowSuspend": "", "AllowHibernation": ""}  # by default, the two other kinds need both of these
    path = ""
    for line in configuration.splitlines():
        if re.fullmatch(r"# /\S+\.conf", line):
            path = line.removeprefix("# ")
        elif found := ALLOW.fullmatch(line):
            key, value = found.groups()
            if value.lower() in FALSE:
                allowing.pop(key, None)
            else:
                allowing[key] = path
    return allowing
