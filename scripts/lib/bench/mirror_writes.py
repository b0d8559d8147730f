"""Writes to a mirror.

Sequential writes are compared with a hand-made DRBD that has the same options and the usual internal metadata.

Random writes of 4 KiB go one at a time to 8 GiB, after every extent has been written once. Three devices take turns: a mirror,
a mirror with DRBD's small activity log, and a plain volume of the same disk. DRBD counts the writes of its activity log.
"""

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from lab.rack.bare_pair import MIB, BarePair, Host
from lab.rack.computer import STORAGE

from bench.figures import Figure
from corolistener.core.model.mirrors import Mirror, device_path_of
from corolistener.effects.mirror import names
from corolistener.effects.mirror.resource_file import DISK, FENCING, NET, OPTIONS

ROUNDS = 15
OURS = "/dev/mirror/web"
THEIRS = "/dev/drbd0"
LOADS = {"4 KiB": "bs=4K count=500", "1 MiB": "bs=1M count=32"}
DRBDADM = "drbdadm -c /run/hand.conf"
PLAIN = "/dev/vg0/plain"
LARGE = 8 << 30
EXTENTS = LARGE // (4 * MIB)
FORMER_LOG_EXTENTS = 1237
"""DRBD's default."""
RANDOM_WRITES = 300
WRITER = """
import mmap, os, random, time
from concurrent.futures import ThreadPoolExecutor
disk = os.open("{device}", os.O_WRONLY | os.O_DIRECT)
block = mmap.mmap(-1, 4096)
began = time.monotonic()
with ThreadPoolExecutor({depth}) as pool:
    list(pool.map(lambda extent: os.pwrite(disk, block, extent << 22), {extents}))
print(time.monotonic() - began)
"""


class Turn(NamedTuple):
    """`ms`: the mean time of a write. `waited`: the percentage of the writes that needed a write of the activity log."""

    ms: float
    waited: float


def make_by_hand(pair: BarePair) -> None:
    hosts = " ".join(f"floating {node.address(STORAGE)}:7700;" for node in pair.nodes)
    text = f"""global {{ usage-count no; }}
        resource hand {{
            device minor 0; disk /dev/vg0/hand; meta-disk internal;
            options {{ {OPTIONS} }} disk {{ {DISK} {FENCING} }} net {{ {NET} }}
            {hosts}
        }}
    """
    for node in pair.nodes:
        node.write("/run/hand.conf", text)
        node.sh(f"lvcreate -y -n hand -L 36M vg0; {DRBDADM} create-md --force hand; {DRBDADM} up hand")
    pair.nodes[0].sh("drbdsetup wait-connect 0; drbdsetup new-current-uuid 0 --clear-bitmap; drbdsetup primary 0")


def seconds(host: Host, device: str, load: str) -> float:
    said = host.sh(f"dd if=/dev/zero of={device} {load} oflag=direct conv=nocreat")
    return float(re.findall(r"copied, (\S+) s", said)[0])


def measured(pair: BarePair, rounds: int) -> Iterator[Figure]:
    """The devices take turns. A first round is left out: it allocates the blocks."""
    pair.create([pair.row("web", 0, 36 * MIB)])
    make_by_hand(pair)
    for name, load in LOADS.items():
        ratios = []
        for number in range(rounds + 1):
            order = (OURS, THEIRS) if number % 2 else (THEIRS, OURS)
            taken = {device: seconds(pair.hosts[0], device, load) for device in order}
            ratios.append(taken[OURS] / taken[THEIRS])
        yield Figure(f"time of writes of {name}: mirror : hand-made", "×", tuple(ratios[1:]), median=1.05)


def make_large_mirror(pair: BarePair, name: str, slot: int) -> Mirror:
    """Make a small mirror, and grow it by hand, because the zeros would take minutes."""
    (row,) = pair.create([pair.row(name, slot, 8 * MIB)])
    for host in pair.hosts:
        host.sh(f"lvextend --size {LARGE}B {names.volume_path('vg0', name)}")
    pair.hosts[0].sh(f"drbdsetup resize {names.drbd_minor(slot)} --size={LARGE >> 10}K --assume-clean")
    pair.hosts[0].sh(f"until [ $(blockdev --getsize64 {device_path_of(name)}) = {LARGE} ]; do sleep 1; done")
    return row


def count_log_writes(host: Host) -> int:
    return sum(int(each) for each in re.findall(r" al:(\d+)", host.sh("cat /proc/drbd")))


def write_randomly(host: Host, device: str, seed: int) -> Turn:
    extents = f"random.Random({seed}).choices(range({EXTENTS}), k={RANDOM_WRITES})"
    before = count_log_writes(host)
    taken_s = float(host.python(WRITER.format(device=device, depth=1, extents=extents)))
    log_writes = count_log_writes(host) - before
    return Turn(ms=1000 * taken_s / RANDOM_WRITES, waited=100 * log_writes / RANDOM_WRITES)


def measure_random_writes(pair: BarePair, rounds: int) -> Iterator[Figure]:
    host = pair.hosts[0]
    ours = make_large_mirror(pair, "large", 1)
    former = make_large_mirror(pair, "former", 2)
    host.sh(f"drbdsetup disk-options {names.drbd_minor(former.slot)} --al-extents={FORMER_LOG_EXTENTS}")
    host.sh(f"lvcreate -y -n plain -L {LARGE}B vg0")
    devices = {
        "mirror": device_path_of(ours.name),
        "small log": device_path_of(former.name),
        "plain volume": PLAIN,
    }
    for device in devices.values():
        host.python(WRITER.format(device=device, depth=16, extents=f"range({EXTENTS})"))
    turns: dict[str, list[Turn]] = {title: [] for title in devices}
    for number in range(rounds):
        for title in sorted(devices, reverse=number % 2 == 1):
            turns[title].append(write_randomly(host, devices[title], number))
    for title, goal in (("mirror", 10), ("small log", None)):
        waited = tuple(each.waited for each in turns[title])
        yield Figure(f"random writes that wait for the activity log: {title}", "%", waited, most=goal)
    for title in devices:
        yield Figure(f"time of a random write: {title}", "ms", tuple(each.ms for each in turns[title]))
    for title in ("small log", "plain volume"):
        ratios = tuple(own.ms / other.ms for own, other in zip(turns["mirror"], turns[title], strict=True))
        yield Figure(f"time of a random write: mirror : {title}", "×", ratios)


def figures(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    progress("the kernels boot")
    with BarePair() as pair:
        yield from measured(pair, rounds)
        progress("random writes")
        yield from measure_random_writes(pair, rounds)
