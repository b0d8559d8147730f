"""Installs, enables and restarts the systemd units of corosync and corolistener. Blocks."""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from corolistener.errors import EffectError
from corolistener.host import files

SYSTEMD = Path("/run/systemd/system")
"""This directory exists if systemd runs."""
UNITS = ("corosync.service", "corolistener.service")
DAEMON = UNITS[1:]
"""Only the daemon's systemd unit, for commands that must not affect corosync."""
UNIT_DIRECTORIES = ("/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")
COROSYNC_PID = Path("/run/corosync.pid")
ALONE = "--job-mode=ignore-dependencies"
LIMIT_S = 200.0
"""Timeout of systemctl: longer than the start and stop timeouts of both units together."""
LEAVE_S = 1600.0
"""Timeout of `systemctl stop` if the daemon first moves VMs to other nodes. It exceeds the longest `stop_timeout_s`."""
LONGEST_STOP_S = 1590
"""A host with mirrors may use all of that time, because it waits for a resync."""


def stop_timeout_s(shutdown_s: int) -> int:
    """Return how long the daemon's stop may take if a guest gets this time. For the default, that is TimeoutStopSec=."""
    return 390 + 2 * shutdown_s


def is_running() -> bool:
    """Return whether systemd runs on this machine."""
    return SYSTEMD.is_dir() and shutil.which("systemctl") is not None


def knows_unit(unit: str) -> bool:
    """Return whether this machine has the unit. If systemd does not run, only files count. Raises EffectError."""
    if is_running():
        return _run_systemctl("show", "--property=LoadState", "--", unit).stdout.strip() != "LoadState=not-found"
    stem, at, _ = unit.partition("@")
    names = (unit, f"{stem}@{Path(unit).suffix}") if at else (unit,)
    return any(Path(directory, name).exists() for directory in UNIT_DIRECTORIES for name in names)


def install_missing_files(wanted: Mapping[Path, Path]) -> list[str]:
    """Copy files; `wanted` maps each destination to its source. Existing files are kept. Returns one message for each file that
    was written or that differs from its source. Raises EffectError."""
    told = []
    for place, source in wanted.items():
        try:
            text = source.read_bytes()
            if not place.exists():
                place.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                files.write_atomically(place, text, files.Owner(0o644), place.with_name(f".{place.name}.new"))
                told.append(f"wrote {place}")
            elif place.read_bytes() != text:
                told.append(f"kept {place}, although it differs from {source}")
        except OSError as error:
            raise EffectError("install", files.describe_error(error, place)) from None
    return told


def has_unit(unit: str) -> bool:
    """Return whether a unit is installed and not masked. Even `systemctl try-restart` fails for a missing one."""
    places = (Path(directory, unit) for directory in UNIT_DIRECTORIES)
    return next((each.is_file() for each in places if each.exists()), False)


def disable(unit: str) -> bool:
    """Disable a unit without stopping it. Returns False if it was not enabled."""
    if _run_systemctl("is-enabled", unit).returncode:
        return False
    _systemctl_or_raise("disable", unit)
    return True


def enable_and_start(unit: str) -> bool:
    """Enable and start a unit. Returns False if it was not disabled. Raises EffectError."""
    _systemctl_or_raise("daemon-reload")
    if _run_systemctl("is-enabled", unit).stdout.strip() != "disabled":
        return False
    _systemctl_or_raise("enable", "--now", unit)
    return True


def start_with_corosync(unit: str) -> None:
    """Start a unit now, and with each start of corosync. Raises EffectError."""
    _systemctl_or_raise("add-wants", UNITS[0], unit)
    _run_systemctl("reset-failed", unit)  # it may have reached its limit of starts with an earlier corosync.conf
    _systemctl_or_raise("start", unit)


def restart_running(*units: str) -> None:
    """Restart each of the units if it exists and is running."""
    for unit in units:
        _run_systemctl("try-restart", unit)


def add_socket(service: str, socket: str) -> None:
    """Enable an additional socket unit for a systemd service, and restart the service.

    On failure, disables the socket again and raises EffectError.
    """
    # systemd does not start a socket while the socket's service runs. Stopping the service first is unreliable, because any
    # client activates the service again. So a single systemd job must start both units.
    _systemctl_or_raise("enable", "--no-reload", socket)
    try:
        _systemctl_or_raise("add-wants", service, socket)
        _systemctl_or_raise("restart", service)
    except EffectError:
        remove_socket(service, socket)
        raise


def remove_socket(service: str, socket: str) -> None:
    """Undo `add_socket`. Raises EffectError."""
    _run_systemctl("disable", "--now", socket)
    restart_running(service)


class Before(NamedTuple):
    """The units that were enabled and the units that were active before a command changed them."""

    enabled: frozenset[str]
    active: frozenset[str]


def read_unit_states(which: Sequence[str] = UNITS) -> Before:
    """Return which of the units are enabled and which are active. Raises EffectError."""
    found = [
        frozenset(unit for unit in which if _run_systemctl(verb, unit).returncode == 0) for verb in ("is-enabled", "is-active")
    ]
    return Before(*found)


def stop_and_undo_enable(before: Before, which: Sequence[str] = UNITS) -> None:
    """Stop the units, and disable each unit that was not enabled in `before`. Raises EffectError.

    Call this before restoring the configuration files.
    """
    _run_systemctl("stop", *reversed(which))
    for unit in set(which) - before.enabled:
        _run_systemctl("disable", unit)


def start_formerly_active(before: Before) -> None:
    """Start the units that were active in `before`, with the current configuration files. Raises EffectError."""
    _systemctl_or_raise("daemon-reload")
    for unit in UNITS:
        if unit in before.active:
            _systemctl_or_raise("start", unit)


def enable_and_restart(which: Sequence[str] = UNITS, only_start: bool = False) -> None:
    """Enable and restart the units, and wait until they run. Raises EffectError.

    If `only_start` is True, units that already run are not restarted.
    """
    _systemctl_or_raise("daemon-reload")
    _systemctl_or_raise("enable", *which)
    # Handle one unit at a time, so that an error names the failed unit. Only the first unit needs a restart, because restarting
    # corosync also restarts the daemon (PartOf=).
    for unit in which:
        _systemctl_or_raise("start" if only_start or unit != which[0] else "restart", unit)


def stop_daemon_and_corosync() -> None:
    """Stop the daemon, and then stop corosync. The daemon moves its VMs to other nodes before it exits. Raises EffectError."""
    for unit in reversed(UNITS):
        _systemctl_or_raise("stop", unit, limit_s=LEAVE_S)


def request_stop() -> None:
    """Ask systemd to stop corosync and the daemon. Does not wait, so the daemon itself can call this. Raises EffectError."""
    _systemctl_or_raise("stop", "--no-block", *UNITS)


def runs_this_process() -> bool:
    """Return whether this process is the main process of the daemon's unit. Raises EffectError."""
    return is_running() and _run_systemctl("show", "--property=MainPID", *DAEMON).stdout.strip() == f"MainPID={os.getpid()}"


def request_daemon_restart() -> None:
    """Ask systemd to restart the daemon. Does not wait, so the daemon itself can call this. Raises EffectError."""
    _systemctl_or_raise("restart", "--no-block", *DAEMON)


def restart_keeper() -> None:
    """Restart the keeper's unit if it runs. Raises EffectError."""
    _systemctl_or_raise("try-restart", "corolistener-keeper.service")


def is_stopping_corosync() -> bool:
    """Return whether systemd is stopping corosync at this moment. Raises EffectError."""
    return is_running() and _run_systemctl("is-active", UNITS[0]).stdout.strip() == "deactivating"


def stop_corosync() -> None:
    """Stop corosync, but keep the daemon running. Raises EffectError.

    A normal stop would also stop the daemon, because of PartOf= in the daemon's unit.
    """
    _systemctl_or_raise(ALONE, "stop", UNITS[0])


def start_corosync() -> None:
    """Start corosync, but do not wait for it, because the unit first fetches the newest corosync.conf. Raises EffectError."""
    _systemctl_or_raise(ALONE, "start", "--no-block", UNITS[0])


def sigterm_corosync() -> None:
    """Send SIGTERM to corosync. Its unit then starts it again (Restart=always). Raises OSError.

    corosync's own shutdown request needs a working ring. So does `systemctl restart`, whose ExecStop= sends that request.
    """
    pid = COROSYNC_PID.read_text().strip()
    if not pid.isdigit() or Path("/proc", pid, "comm").read_text() != "corosync\n":
        raise OSError(f"{COROSYNC_PID} does not name corosync")
    os.kill(int(pid), signal.SIGTERM)


def _systemctl_or_raise(*words: str, limit_s: float = LIMIT_S) -> None:
    done = _run_systemctl(*words, limit_s=limit_s)
    if done.returncode:
        log = f"; `journalctl -u {words[-1]}` says why" if {"start", "restart"} & set(words) else ""
        said = (done.stderr.strip().splitlines() or [f"exit status {done.returncode}"])[0]
        raise EffectError(f"systemctl {' '.join(words)}", f"{said}{log}")


def _run_systemctl(*words: str, limit_s: float = LIMIT_S) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(["systemctl", *words], capture_output=True, text=True, timeout=limit_s, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError(f"systemctl {' '.join(words)}", str(error)) from None
