"""Gives some random runs with VMs a heartbeat disk, and draws its faults."""

from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.disk import DISK_CONDITIONS, DISK_FAULTS
from corolistener.sim.faults.registry import IT, Entry

FIRST_SEED, SHARE = 1_000_000, 0.35
"""Lower seeds have no disk: tests name them, and a disk would change their runs."""


def draw_disk_faults(seed: int, nodes: list[NodeId], now: int, ends: int) -> list[Entry] | None:
    """Return the faults of the disk between `now` and `ends`; None if this run has no disk."""
    dice = Random(f"disk {seed}")
    if seed < FIRST_SEED or dice.random() >= SHARE:
        return None
    found = []
    for name in dice.choices(list(DISK_FAULTS), [each.weight for each in DISK_FAULTS.values()], k=dice.choice((0, 2, 8))):
        fault, when = DISK_FAULTS[name], dice.choice((None, None, *DISK_CONDITIONS))
        target, lasts = IT if when else f"n{dice.choice(nodes)}", dice.choice(fault.lasts) if fault.lasts else None
        found.append(Entry(dice.randint(now, ends), name, target, fault.words(dice, nodes), lasts, when))
    return found
