"""The daemon restarts on a Debian host with an overloaded processor. The other nodes do not notice."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.cluster import Cluster, Host, wait_for
from lab.conftest import NEWER
from lab.install.test_install import commands, install, invitation, status
from lab.install.test_install_vms import start_vm
from lab.machine import LIMIT_S
from lab.packages import BUILD_LIMIT_S

BUSY = 8
PATIENCE = ("fencing.restart_ms=9500", "fencing.grace_ms=6000")
"""Enough for a restart on a slow machine, but not for one that shares the processor with the loops at their priority."""
UNIT = "corolistener.service"
FILES = ("/usr/lib/corolistener", "/usr/lib/python3", "/usr/lib/python3.*", "/usr/lib/x86_64-linux-gnu", "/usr/bin")
FILES += ("/etc/corolistener", "/etc/corosync", "/var/lib/corolistener")


@contextlib.contextmanager
def on_one_processor(hosts: list[Host]) -> Iterator[None]:
    """Confine the hosts, and the commands that the test runs on them, to one processor. The others stay free."""
    before = os.sched_getaffinity(0)
    for each in hosts:
        each.run(["sh", "-c", f"cd /proc; for pid in [0-9]*; do taskset -a -p -c {max(before)} $pid; done"], check=False)
    os.sched_setaffinity(0, {max(before)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


@contextlib.contextmanager
def busy(host: Host) -> Iterator[None]:
    """Run BUSY endless loops on a host. Each has its own unit and session, as VMs have."""
    units = [f"busy-{number}" for number in range(BUSY)]
    for unit in units:
        host.run(["systemd-run", f"--unit={unit}", "--property=RuntimeMaxSec=900", "sh", "-c", "while :; do :; done"])
    try:
        yield
    finally:
        host.run(["systemctl", "stop", *units], check=False)


def used_files(host: Host) -> list[Path]:
    """Return the files of the host that a start of the daemon may read, and many more."""
    tops = [top for each in FILES for top in host.path("/").glob(each.lstrip("/"))]
    return [path for top in tops for path in top.rglob("*") if not path.is_symlink() and path.is_file()]


def evict(files: list[Path]) -> None:
    """Drop files from the page cache. The kernel keeps the pages that a process has mapped."""
    for path in files:
        with contextlib.suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def logged(host: Host, code: str) -> list[str]:
    """Return the lines with this code in the log of the host's daemon."""
    return [line for line in host.path("/var/log/corolistener.log").read_text().splitlines() if f" {code} " in f"{line} "]


def restart(host: Host, words: list[str]) -> None:
    """Run a command that ends the daemon, and wait until the next daemon has a lease."""
    leases = len(logged(host, "lease-gained"))
    host.run(words, timeout=BUILD_LIMIT_S)
    wait_for(lambda: len(logged(host, "lease-gained")) > leases, "the next daemon has a lease", 2 * LIMIT_S)


def founded(rack: Cluster, package: Path) -> list[Host]:
    """Return three hosts that are a cluster with the default settings. The first is master."""
    first, *others = hosts = rack.add_hosts(3, "vms")
    _, _, libvirt, *_, init = commands()
    for each in hosts:
        install(each, package)
        each.run(libvirt.split())
    words, token = invitation(first.run(init.split()).stdout)
    for each in others:
        each.run(words, input=token)
    return hosts


@pytest.mark.alone
def test_restarts_crashes_and_an_upgrade_on_a_busy_host_cost_nothing(rack: Cluster, package: Path, newer: Path) -> None:
    """A node is fenced only after the others have declared its daemon absent, so no host needs a fence agent here."""
    first, *others = hosts = founded(rack, package)
    first.run(["corolistener", "settings", "set", *PATIENCE])
    with rack.vm_witness() as witness:
        start_vm(rack, first, "web")
        wait_for(lambda: witness.running_on("web"), "the witness sees the VM")
        first.put(newer, "/root")
        os.sync()
        before = witness.intervals(), first.show("manager", "MainPID"), [len(logged(each, "role")) for each in others]
        files = used_files(first)
        ways = (
            ["systemctl", "restart", UNIT],
            ["systemctl", "kill", "--kill-whom=main", "--signal=KILL", UNIT],
            ["dpkg", "--install", f"/root/{newer.name}"],
        )
        with on_one_processor(hosts), busy(first):
            for words in ways:
                evict(files)
                restart(first, words)
                assert not [line for each in others for code in ("absent", "farewell") for line in logged(each, code)]
        assert status(first)["version"] == NEWER
        after = witness.intervals(), first.show("manager", "MainPID"), [len(logged(each, "role")) for each in others]
        assert after == before, "no VM was paused or moved, and the master and its service stayed"
        assert not [line for each in hosts for line in logged(each, "disallowed")]
