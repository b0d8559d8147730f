"""The failover of a VM on real storage: from the power loss of its node until the storage has a write of its next boot."""

import time
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import NamedTuple

from lab.rack.computer import Computer
from lab.rack.rack import Rack

from bench.figures import Figure

ROUNDS = 3
KINDS = {
    "nfs4": "NFSv4",
    "released": "NFSv4 with release_locks",
    "nolock": "NFSv3 with nolock",
    "iscsi": "iSCSI and LVM",
    "ceph": "Ceph",
}
NOTE = (
    "Storage: three nodes of the rack, with the timers of `init` and a watchdog of 30 s as the proof. Detection ends with the"
    " new ring. Lock ends when libvirt launches the QEMU that boots, so it includes libvirt's preparation. Start ends when the"
    " server has the guest's first write. The nodes are User-Mode Linux, on which programs start about ten times slower."
)


class Failover(NamedTuple):
    """The moments of a failover, in seconds of the wall clock."""

    lost: float
    detection: float
    proof: float
    lock: float
    start: float


def logged(node: Computer, code: str, since: float) -> float:
    """Return when the node's daemon first logged this code after `since`."""
    lines = node.sh(f"journalctl -u corolistener -o short-unix --since @{since:.3f}").splitlines()
    return next(float(line.split()[0]) for line in lines if f"]: {code} " in line)


def launched(node: Computer) -> float:
    """Return when libvirt last launched the VM's QEMU on the node."""
    last = node.sh("grep ': starting up libvirt' /var/log/libvirt/qemu/web.log").splitlines()[-1]
    return datetime.fromisoformat(last.partition(": ")[0]).timestamp()


def failover(rack: Rack) -> Failover:
    """Let the VM's node lose its power, and boot it again after the failover."""
    old, starts = rack.settle(), rack.witness.counts.starts
    lost = time.time()
    old.power_off()
    rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")
    first = next(write.at for write in rack.witness.writes if write.counts.starts > starts)
    new = rack.wait_for(rack.holder, "the cluster knows where the VM runs")
    found = Failover(lost, logged(new, "ring", lost), logged(new, "proven", lost), launched(new), first)
    rack.repair()
    rack.witness.assert_no_step_back()
    return found


def split(title: str, taken: list[Failover]) -> Iterator[Figure]:
    """Return the whole time of these failovers, and its parts."""
    yield Figure(f"{title}: power loss → the VM writes again", "s", tuple(each.start - each.lost for each in taken), note=NOTE)
    for place, part in enumerate(Failover._fields[1:]):
        yield Figure(f"  of which {part}", "s", tuple(each[place + 1] - each[place] for each in taken))


def figures(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Measure each kind of storage in a rack of its own."""
    for kind, title in KINDS.items():
        progress(f"{title}: the rack boots")
        with Rack(kind) as rack:
            rack.found()
            yield from split(title, [failover(rack) for _ in range(rounds)])
