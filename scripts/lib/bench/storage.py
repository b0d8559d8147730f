"""The failover of a VM on real storage: from the power loss of its node until the storage has a write of its next boot."""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from lab import packages
from lab.rack.computer import Computer
from lab.rack.rack import Rack
from lab.rack.recipe import Recipe

from bench.figures import Figure
from bench.headlines import LAUNCH

ROUNDS = 5
KINDS = {
    "readme": "the README's recipe",
    "nfs4": "NFSv4",
    "released": "NFSv4 with release_locks",
    "nolock": "NFSv3 with nolock",
    "iscsi": "iSCSI and LVM",
    "ceph": "Ceph",
}


class Failover(NamedTuple):
    """The moments of a failover, in seconds of the wall clock."""

    lost: float
    detection: float
    proof: float
    lock: float
    start: float


@contextmanager
def with_package(make: Callable[[Path], Recipe]) -> Iterator[Recipe]:
    """Yield a recipe's rack with the checkout's package. AppArmor would deny libvirt's hook a Python outside /usr."""
    with tempfile.TemporaryDirectory() as directory, make(packages.build(Path(directory))) as rack:
        yield rack


def logged(node: Computer, code: str, since: float) -> float:
    """Return when the node's daemon first logged this code after `since`."""
    lines = node.sh(f"journalctl -u corolistener -o short-unix --since @{since:.3f}").splitlines()
    return next(float(line.split()[0]) for line in lines if f"]: {code} " in line)


def launched(node: Computer) -> float:
    """Return when libvirt last launched the VM's QEMU on the node."""
    last = node.sh("grep ': starting up libvirt' /var/log/libvirt/qemu/web.log").splitlines()[-1]
    return datetime.fromisoformat(last.partition(": ")[0]).timestamp()


def failover(rack: Rack, again: bool) -> Failover:
    """Let the VM's node lose its power, and measure the failover. `again`: boot the node for another round."""
    old, starts = rack.settle(), rack.witness.counts.starts
    if isinstance(rack, Recipe):
        rack.await_short_watchdogs()
    lost = time.time()
    old.power_off()
    rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")
    first = next(write.at for write in rack.witness.writes if write.counts.starts > starts)
    new = rack.wait_for(rack.holder, "the cluster knows where the VM runs")
    found = Failover(lost, logged(new, "ring", lost), logged(new, "proven", lost), launched(new), first)
    if again:
        rack.repair()
    rack.witness.assert_no_step_back()
    return found


NAMES = (*Failover._fields[1:], LAUNCH)
STEPS = ("detection", "proof", "lock")
"""The steps until the launch. The rack is too slow for `start` to say anything about real hosts."""


def figures(kind: str, rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Measure the steps of a failover on one of KINDS, and the time until QEMU's launch."""
    taken = []
    progress(f"{KINDS[kind]}: the rack boots")
    with with_package(Recipe) if kind == "readme" else Rack(kind) as rack:
        rack.found()
        for number in range(1, rounds + 1):
            moments = failover(rack, again=number < rounds)
            taken.append([*(end - begin for begin, end in pairwise(moments)), moments.lock - moments.lost])
            progress(f"{KINDS[kind]} {number}/{rounds}: {', '.join(f'{each:.1f}' for each in taken[-1])} s")
    for name, values in zip(NAMES, zip(*taken, strict=True), strict=True):
        yield Figure(name, "s", values)
