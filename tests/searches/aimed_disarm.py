"""Generates short runs that aim at `disarm` and `arm`: both commands meet faults, and so does the time between them."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import ALL_FAULTS, Entry

FAULTS = (
    *("cut", "cut", "cut", "power-off", "power-off", "all-power-off", "corosync-stopped", "corosync-hangs", "memory-full"),
    *("daemon-killed", "daemon-killed", "daemon-restarted", "daemon-stopped", "daemon-stays-away", "daemon-paused"),
    *("operator-confirms", "hypervisor-stopped", "host-stops"),
)
LASTS_MS = (1500, 4500, 8000, 12_000, 22_000, 26_000, 35_000)
"""The durations of a fault: around the token timeout, the lease and the watchdog's deadline."""
MOMENTS = (None, None, "entries-on-the-wire", "term-on-the-wire", "recording", "standing-down", "stood-down", "standing-up")


def orders(dice: Random, nodes: Sequence[NodeId], now: int, ends: int) -> Iterator[Entry]:
    """Yield orders to disarm and to arm in turn, each with faults shortly before and after it."""
    while now < ends:
        if dice.random() < 0.25:
            yield Entry(now - dice.randint(0, 1500), "operator-moves", "n1", ("v1", f"n{dice.choice(nodes)}", "live"))
        for name, pause_ms in (("operator-disarms", (300, 3000, 12_000, 25_000)), ("operator-arms", (100, 2000, 25_000))):
            yield Entry(now, name, f"n{dice.choice(nodes)}")
            for _ in range(dice.choice((0, 1, 1, 2, 3))):
                yield from _fault(dice, nodes, now + dice.choice((-4000, -100, 0, 0, 0, dice.randint(0, 6000))))
            now += dice.choice(pause_ms)


def _fault(dice: Random, nodes: Sequence[NodeId], at: int) -> Iterator[Entry]:
    """Yield a fault of the master, of any node, or of all nodes."""
    name, node, when = dice.choice(FAULTS), f"n{dice.choice(nodes)}", dice.choice(MOMENTS)
    fault = ALL_FAULTS[name]
    words = () if name == "cut" else fault.words(dice, nodes)
    entry = Entry(at, name, node, words, dice.choice(LASTS_MS) if fault.lasts else None, when)
    if name == "cut" and dice.random() < 0.3:
        yield from (replace(entry, target=f"n{each}") for each in nodes)
    else:
        yield replace(entry, target=dice.choice((node, f"master|{node}", "it" if when else node)))
