"""Measures the way from three Debian hosts with the packages to a cluster that holds an address, beside pcs."""

import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from lab import pcs
from lab.cluster import CHECKOUT, Cluster, Host, wait_for
from lab.host import ROOT
from lab.install.test_install import CLOUD_IP, init_without_vms, install, invitation

from bench.figures import Figure

ROUNDS, STARTS = 3, 3
NOTE = (
    "Three fresh hosts with systemd on one machine, packages installed, one command after the other, until all nodes run and"
    " one holds the address. corolistener and pcs alternate."
)
PACKAGES_NOTE = "Packages: without recommended ones, on a minimal Debian with systemd, corosync, Python and its cffi."


def figures(rounds: int, progress: Callable[[str], None]) -> list[Figure]:
    """Return the figures."""
    ours, theirs, ready = list[float](), list[float](), list[float]()
    subprocess.run([CHECKOUT / "scripts/setup", "hosts"], stdout=sys.stderr, check=True)
    with tempfile.TemporaryDirectory() as directory:
        progress("the package is built")
        package = Path(subprocess.check_output([CHECKOUT / "scripts/package", directory], text=True).strip())
        size = package.stat().st_size / 1e6
        for number in range(1, rounds + 1):
            with Cluster(nodes=0, conf="") as rack:
                hosts = rack.add_hosts(3)
                for each in hosts:
                    install(each, package)
                begin = time.monotonic()
                our_commands = set_up(hosts)
                ours.append(time.monotonic() - begin)
                ready += [until_ready(hosts[-1]) for _ in range(STARTS)]
                our_packages = added(hosts[0])
            with Cluster(nodes=0, conf="") as rack:
                hosts = rack.add_hosts(3, "pcs")
                begin = time.monotonic()
                their_commands = pcs.set_up(hosts, CLOUD_IP)
                theirs.append(time.monotonic() - begin)
                their_packages = added(hosts[0])
            progress(f"installation {number}/{rounds}: {ours[-1]:.0f} s, pcs {theirs[-1]:.0f} s")
    return [
        Figure("init and join: first command → three nodes and the address", "s", tuple(ours), note=NOTE),
        Figure("pcs: the same", "s", tuple(theirs), note=NOTE),
        Figure("init and join : pcs", "×", tuple(a / b for a, b in zip(ours, theirs, strict=True)), median=1),
        Figure("init and join: commands", "commands", (our_commands,)),
        Figure("pcs: commands", "commands", (their_commands,)),
        Figure("size of the package", "MB", (size,)),
        Figure("corolistener: new packages", "packages", (our_packages,), note=PACKAGES_NOTE),
        Figure("pcs, Pacemaker and its agents: new packages", "packages", (their_packages,), note=PACKAGES_NOTE),
        Figure("daemon: start of the process → READY", "ms", tuple(ready)),
    ]


def set_up(hosts: list[Host]) -> int:
    """Make the cluster as install.md says. Return the number of commands."""
    first, *others = hosts
    words, token = invitation(first.run(init_without_vms().split()).stdout)
    for each in others:
        each.run(words, input=token)
    wait_for(lambda: first.holds(CLOUD_IP), "the master holds the address")
    return len(hosts)


def until_ready(host: Host) -> float:
    """Restart the daemon. Return the milliseconds until it has told systemd that it is ready."""
    host.run(["systemctl", "restart", "corolistener"])
    started, active = "ExecMainStartTimestampMonotonic", "ActiveEnterTimestampMonotonic"
    shown = host.show("corolistener", started, active)
    return (int(shown[active]) - int(shown[started])) / 1000


def added(host: Host) -> int:
    """Return how many more packages a host has than the root file system."""
    now, before = ((root / "var/lib/dpkg/status").read_text().count("ok installed\n") for root in (host.path("/"), ROOT))
    return now - before
