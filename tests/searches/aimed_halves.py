"""Generates short runs that aim at the set of nodes in sync: two nodes, or two halves, are lost and come back in turn."""

from collections.abc import Iterator, Sequence
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import ALL_FAULTS, Entry

LOSSES = ("power-off", "power-off", "cut", "cut", "daemon-stopped", "daemon-stays-away", "corosync-hangs", "daemon-paused")
LOST_MS = (1500, 4500, 8000, 12_000, 17_000, 22_000, 26_000, 35_000)
"""The durations of a loss: around the token timeout, the slave's delay, an agent's time and the watchdog's deadline."""
MEANWHILE = (
    *("daemon-killed", "daemon-restarted", "daemon-crashes", "power-off", "cut", "daemon-stopped", "operator-confirms"),
    "memory-full",
)
MOMENTS = (None, None, "entries-on-the-wire", "recording")


def losses(dice: Random, nodes: Sequence[NodeId], device: bool, now: int, ends: int) -> Iterator[Entry]:
    """Yield losses of one half after the other. Each begins near the end of the one before, often while the ledger changes."""
    while now < ends:
        first, *others = half = dice.sample(nodes, len(nodes) // 2)
        name, lasts = dice.choice(LOSSES), dice.choice(LOST_MS)
        if name == "cut":
            yield Entry(now, name, f"n{first}", tuple(f"n{node}" for node in others), lasts, dice.choice(MOMENTS))
        else:
            yield from (Entry(now, name, f"n{node}", (), lasts, dice.choice(MOMENTS)) for node in half)
        for _ in range(dice.choice((0, 1, 1, 2))):
            yield _meanwhile(dice, nodes, device, now + dice.randint(0, lasts))
        now += lasts + dice.choice((-3000, 0, 300, 2000, 6000, 15_000)) + dice.randint(0, 1000)


def _meanwhile(dice: Random, nodes: Sequence[NodeId], device: bool, at: int) -> Entry:
    """Return a fault that hits either side while the halves are apart. The quorum device may change sides."""
    name = dice.choice(MEANWHILE + ("device-moves", "device-moves", "device-moves", "device-lost") * device)
    fault = ALL_FAULTS[name]
    lasts = dice.choice(fault.lasts) if fault.lasts else None
    return Entry(at, name, f"n{dice.choice(nodes)}", fault.words(dice, nodes), lasts, dice.choice(MOMENTS))
