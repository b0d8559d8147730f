"""Checks of the local machine: free disk space, write access, systemd units, sleep, and virtualization."""

import array
import contextlib
import errno
import fcntl
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from shlex import quote

import corolistener
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.core.model import findings as codes
from corolistener.host import sleep
from corolistener.host.mounts import tables
from corolistener.host.weak_watchdog import virtual
from corolistener.settings.schema import shipped_file_path

NEEDED = 1 << 20
LITTLE = 64 << 20
"""Thresholds for free disk space, in bytes. NEEDED is enough for a few versions of corosync.conf or the ledger. Below LITTLE,
`check` warns that the disk is nearly full."""
RUN = "/run"
RUN_SHARE = 0.1
RUN_BYTES = 256 << 20
RUN_INODES = 10_000
"""/run is nearly full if less than RUN_SHARE is free, and also less than these amounts."""
INODES_NEEDED = 16
"""About as many as the start of one VM takes."""
UNIT = "corolistener.service"
COROSYNC = "corosync.service"
SYSTEMD = Path("/run/systemd/system")
"""This directory exists only on a machine that was booted with systemd."""
GET_FLAGS = 0x80086601
IMMUTABLE = 0x10
APPEND = 0x20
"""The constants FS_IOC_GETFLAGS, FS_IMMUTABLE_FL and FS_APPEND_FL from linux/fs.h."""


def writable_directories(found: Found) -> dict[str, str]:
    """Return the directories that the daemon writes to, keyed by their purpose."""
    settings = found.settings
    return {
        "corosync.conf": os.path.dirname(os.path.realpath(settings.cluster.corosync_conf)),
        "state": settings.paths.state,
        "log": os.path.dirname(settings.log),
        "lock files": settings.locks.directory,
    }


def check_free_space(what: str, path: str, found: Found) -> Iterator[Finding]:
    """Check that a directory has enough free space. When run as root, also try to write a file there."""
    if not os.path.isdir(path):  # a missing directory is created by the daemon, or reported by another check
        return
    look = os.statvfs(path)
    free = look.f_bavail * look.f_frsize
    why = _probe_write(path) if os.geteuid() == 0 else ""
    if why:
        yield Finding(ERROR, "room", f"{what} cannot be written: {why}", path)
    elif free < LITTLE:
        yield Finding(WARNING, "room", f"only {free / (1 << 20):.0f} MiB are free for {what}", path)
    else:
        yield Finding(OK, "room", f"{what} can be written", path)


def check_run_space(found: Found) -> Iterator[Finding]:
    """Check the blocks and inodes of /run, and of the daemon's run directory if that is elsewhere. Nothing is written."""
    places: dict[int, str] = {}
    for path in filter(os.path.isdir, (RUN, found.settings.paths.run)):
        places.setdefault(os.stat(path).st_dev, path)
    for path in places.values():
        yield _run_space_finding(path, os.statvfs(path))


def _run_space_finding(path: str, look: os.statvfs_result) -> Finding:
    """Return whether a run directory has enough free blocks and inodes, as a finding. A file system without a limit reports a
    total of 0."""
    free = look.f_bavail * look.f_frsize
    few_bytes = free < RUN_BYTES and look.f_bavail < RUN_SHARE * look.f_blocks
    few_inodes = look.f_favail < min(RUN_INODES, RUN_SHARE * look.f_files)
    no_bytes = few_bytes and free < NEEDED
    no_inodes = few_inodes and look.f_favail < INODES_NEEDED
    if few_inodes and (no_inodes or not no_bytes):
        left = f"{look.f_favail} of {look.f_files} inodes are free"
        search = f"du -x --inodes {quote(path)} | sort -n"
    elif few_bytes:
        left = f"{free >> 20} of {look.f_blocks * look.f_frsize >> 20} MiB are free"
        search = f"du -xah {quote(path)} | sort -h"
    else:
        return Finding(OK, "room", "it has room", path)
    mend = f"delete what fills it (`{search}`), or enlarge it"
    if no_bytes or no_inodes:
        return Finding(ERROR, "room", f"{left}, so VMs and services may fail to start: {mend}", path, code=codes.RUN_FULL)
    return Finding(WARNING, "room", f"only {left}: {mend}", path, code=codes.RUN_FULL)


def _probe_write(path: str) -> str:
    """Try to write a test file of NEEDED bytes. Return the reason if that fails, else ""."""
    try:
        with tempfile.NamedTemporaryFile(dir=path, prefix=".corolistener-check-") as file:
            os.posix_fallocate(file.fileno(), 0, NEEDED)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return f"{error.strerror}: not even {NEEDED >> 20} MiB are free"
        return error.strerror or str(error)
    return ""


def check_conf_replaceable(found: Found) -> Iterator[Finding]:
    """Check that corosync.conf can be replaced by a new file, because every configuration change replaces the file."""
    path = os.path.realpath(found.settings.cluster.corosync_conf)
    with contextlib.suppress(OSError):
        if any(each.point == path for each in tables.read_mountinfo("/proc/thread-self/mountinfo")):
            yield Finding(ERROR, "room", "this file is a mount point and cannot be replaced: mount its directory", path)
    flags = array.array("L", [0])
    with contextlib.suppress(OSError), open(path, "rb") as file:  # not every file system has these flags
        fcntl.ioctl(file, GET_FLAGS, flags)
    if flags[0] & (IMMUTABLE | APPEND):
        yield Finding(ERROR, "room", f"this file is protected against changes: chattr -ia {quote(path)}", path)


def check_virtual_machine(found: Found) -> Iterator[Finding]:
    """Yield a note if this node is a virtual machine. Nodes that run VMs are skipped, because the watchdog check covers
    them."""
    if found.settings.vms.uri is None and virtual():
        text = "this node is a virtual machine: never suspend or live-migrate it, because that pauses its clock"
        yield Finding(NOTE, "machine", text)


def check_sleep(found: Found) -> Iterator[Finding]:
    """Check that systemd refuses every kind of sleep."""
    if SYSTEMD.is_dir() and (configuration := sleep.read_configuration(local_timeout_s())) is not None:
        yield sleep_finding(configuration)


def sleep_finding(configuration: str) -> Finding:
    """Judge the text of sleep.conf and its drop-ins."""
    allowing = sleep.permissive_settings(configuration)
    if not allowing:
        return Finding(OK, "sleep", "systemd refuses to suspend or hibernate this host")
    harm = "this host can sleep, and a VM or the service would then run twice"
    key, path = next(iter(allowing.items()))
    if not os.path.lexists(sleep.DROP_IN):
        return Finding(ERROR, "sleep", f"{harm}: `systemctl restart corolistener` writes this file", str(sleep.DROP_IN))
    return Finding(ERROR, "sleep", f"{harm}: set {key}=no in the section [Sleep]", path or str(sleep.DROP_IN))


def check_units(found: Found) -> Iterator[Finding]:
    """Check that the systemd units are enabled, and that their loaded dependencies match the shipped unit file."""
    program = shutil.which("systemctl")
    if program is None or not SYSTEMD.is_dir():
        return
    words = [program, "show", "--property=Id,LoadState,UnitFileState,NeedDaemonReload,After,Before,Wants", UNIT, COROSYNC]
    said = subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=False).stdout
    wanted = Path(shipped_file_path("conf/corolistener.service"))
    yield from unit_findings(said, wanted.read_text() if wanted.is_file() else "", _canonical_unit_name)


def _canonical_unit_name(unit: str) -> str:
    """Return the name under which systemd lists a unit. On Debian, iscsi.service is an alias of open-iscsi.service."""
    words = ["systemctl", "show", "--property=Id", unit]
    said = subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=False).stdout
    return said.strip().removeprefix("Id=")


def is_unit_enabled(unit: str) -> bool:
    """Return whether systemd starts this unit at boot. The state `enabled-runtime` (set by systemd generators) counts too."""
    try:
        done = subprocess.run(
            ["systemctl", "is-enabled", unit], capture_output=True, text=True, timeout=local_timeout_s(), check=False
        )
    except FileNotFoundError:
        return False
    return done.stdout.startswith("enabled")


def unit_findings(said: str, shipped_unit: str, main_name: Callable[[str], str] = str) -> Iterator[Finding]:
    """Check the systemd units and yield the findings.

    `said` is the output of `systemctl show`. `shipped_unit` is the text of the shipped unit file.
    """
    loaded = [dict(line.split("=", 1) for line in unit.splitlines() if "=" in line) for unit in said.strip().split("\n\n")]
    ours = next((unit for unit in loaded if unit.get("Id") == UNIT and unit.get("LoadState") == "loaded"), {})
    problems = [*_state_problems(loaded), *(_missing_relations(ours, shipped_unit, main_name) if ours else ())]
    yield from (Finding(WARNING, "systemd", text) for text in problems)
    if not problems:
        yield Finding(OK, "systemd", f"{UNIT} and {COROSYNC} start at boot, and in the right order")


def _state_problems(loaded: list[dict[str, str]]) -> Iterator[str]:
    """Yield a warning for each unit that is not installed, not enabled, or changed on disk."""
    for unit in loaded:
        name = unit.get("Id", "")
        if unit.get("LoadState") not in ("loaded", None):
            yield f"{name} is {unit['LoadState']}: install the unit"
        # corosync.service need not be enabled, because our unit starts it.
        elif name == UNIT and unit.get("UnitFileState") == "disabled":
            yield f"{name} does not start at boot: systemctl enable {name}"
        elif unit.get("NeedDaemonReload") == "yes":
            yield f"{name} was changed on disk: systemctl daemon-reload"


def _missing_relations(ours: dict[str, str], shipped_unit: str, main_name: Callable[[str], str]) -> Iterator[str]:
    """Compare the loaded unit with the shipped unit file, and yield a warning for missing After=, Before= or Wants= entries."""
    for relation in ("After", "Before", "Wants"):
        lines = [line.partition("=")[2] for line in shipped_unit.splitlines() if line.startswith(f"{relation}=")]
        loaded = set(ours.get(relation, "").split())
        unlisted = set(" ".join(lines).split()) - loaded
        if missing := sorted(unit for unit in unlisted if main_name(unit) not in loaded):
            text = f"{UNIT} lacks {relation}={' '.join(missing)}: at a shutdown, VMs may be killed before they are moved"
            yield f"{text}; install the unit of version {corolistener.__version__}"
