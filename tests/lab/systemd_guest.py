"""A guest (lab.kernel_guest) whose pid 1 is this machine's systemd. It has only the units that a test gives it."""

import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from lab import kernel_guest as guest
from lab.machine import CHECKOUT

SYSTEMD = Path("/lib/systemd/systemd")
UNITS = "/etc/systemd/system"
CONSOLE = "StandardOutput=file:/dev/console\nStandardError=file:/dev/console\n"
AFTER_219 = ("StateDirectory", "StateDirectoryMode", "LockPersonality")
"""The options of the units that systemd 219 ignores."""
TARGETS = "basic sysinit sockets shutdown umount final reboot poweroff kexec network network-online remote-fs"
OWN = " ".join(
    [f"{name}.target" for name in TARGETS.split()]
    + [
        f"systemd-{name}"
        for name in ("reboot.service", "poweroff.service", "kexec.service", "journald.service", "journald.socket")
    ]
)
"""The units of systemd itself that exist in the guest."""

# Its own root file system in memory, with this machine's /usr, its Python and the checkout.
ROOT = """
busybox mkdir /new; busybox mount -t tmpfs tmpfs /new; cd /new
busybox mkdir -p dev proc sys run tmp var .{units} usr .{checkout} .{python}
for each in bin sbin lib lib64; do busybox ln -s usr/$each $each; done
busybox mount --bind /host/usr usr
busybox mount --bind /host{python} .{python}
busybox mount --bind /host{checkout} .{checkout}
busybox mount -t tmpfs tmpfs run
for each in dev proc sys; do busybox mount --move /$each $each; done
echo 4d6f7265206f6e652c20746f6f21abcd >etc/machine-id
for each in {own}; do busybox cp usr/lib/systemd/system/$each .{units}; done
cat() {{ busybox cat "$@"; }}
{files}
exec busybox chroot . usr/bin/env SYSTEMD_UNIT_PATH={units} {systemd} --unit=story.target --show-status=no --log-level=warning \
    <dev/null >dev/console 2>&1
"""


def cannot() -> str:
    """Return in one line why no such guest can run here; empty if one can."""
    return guest.cannot() or ("" if SYSTEMD.exists() else f"no {SYSTEMD}")


def shipped(program: str) -> str:
    """Return conf/corolistener.service with another program in place of `corolistener run`."""
    text = (CHECKOUT / "conf/corolistener.service").read_text()
    assert "ExecStart=corolistener run\n" in text
    text = re.sub(r"^ExecStopPost=corolistener .*\n", "", text, flags=re.MULTILINE)
    return text.replace("ExecStart=corolistener run\n", f"ExecStart={program}\n")


def as_for_219(unit: str) -> str:
    """Return a unit with which this machine's systemd acts like 219: no newer option, no store, none of the newer variables."""
    lines = [line for line in unit.splitlines() if not line.startswith((*AFTER_219, "FileDescriptorStoreMax"))]
    return "\n".join([*lines, "[Service]", "UnsetEnvironment=INVOCATION_ID SERVICE_RESULT EXIT_CODE EXIT_STATUS", ""])


def boot(units: Mapping[str, str], files: Mapping[str, str]) -> guest.Told:
    """Boot a guest with these units (text by name) and files (text by path), start story.target, and watch the guest."""
    written = {f"{UNITS}/{name}": text for name, text in units.items()} | dict(files)
    lines = [f"cat >{shlex.quote(path.lstrip('/'))} <<'END'\n{text}\nEND" for path, text in written.items()]
    places = {"checkout": shlex.quote(str(CHECKOUT)), "units": UNITS, "systemd": SYSTEMD, "own": OWN}
    places["python"] = shlex.quote(sys.base_prefix)
    return guest.boot(ROOT.format(files="\n".join(lines), **places), memory="512M", drivers="button evdev")
