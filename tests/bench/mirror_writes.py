"""Writes to a mirror, against a hand-made DRBD with the same options and the usual internal metadata."""

import re
from collections.abc import Callable, Iterator

from lab.rack.bare_pair import MIB, BarePair, Host
from lab.rack.computer import STORAGE

from bench.figures import Figure
from corolistener.effects.mirror.resource_file import DISK, FENCING, NET, OPTIONS

ROUNDS = 15
OURS = "/dev/mirror/web"
THEIRS = "/dev/drbd0"
LOADS = {"4 KiB": "bs=4K count=500", "1 MiB": "bs=1M count=32"}
DRBDADM = "drbdadm -c /run/hand.conf"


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


def figures(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    progress("the kernels boot")
    with BarePair() as pair:
        yield from measured(pair, rounds)
