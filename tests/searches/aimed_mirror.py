"""The faults of `--aim mirror`. Nodes 1 and 2 have three mirrors and a VM each. A third node has no copy, and runs no VM."""

from collections.abc import Iterator, Sequence
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.mirrors import MIRROR_CONDITIONS
from corolistener.sim.faults.registry import ALL_FAULTS, Entry

MIRRORS_MS = 3000
VMS_MS = 16_000
BEGIN_MS = 20_000
LONGER_MS = 60_000
HOSTS = ("n1", "n2")
GAPS_MS = (300, 2000, 6000, 12_000, 25_000, 40_000)
OUTAGES_MS = (1500, 4500, 7000, 12_000, 26_000, 45_000, None)
OUTAGES = ("mirror-cut", "mirror-cut", "mirror-cut", "power-off", "power-off", "cut", "port-down", "host-shuts-down")
DAEMON_FAULTS = ("daemon-killed", "daemon-restarted", "daemon-crashes", "daemon-paused", "daemon-stays-away", "daemon-stopped")
COMMANDS = ("grow a size=2G", "repair a", "remove b", "create d", "create d", "remove d", "discard a of=n2", "discard b of=n1")
HALF_FAULTS = ("mirror-bad-sector", "mirror-drops-frames", "mirror-held-open")
UPKEEP = ("offline a of=n2", "offline a of=n1", "offline b of=n1", "verify a", "verify c", "repair a", "create e degraded")


def settings(dice: Random) -> tuple[str, ...]:
    """Return the words for the story command `vms`."""
    drawn = (word for word, share in (("isolation=10s", 0.7), ("mirror-link", 0.3)) if dice.random() < share)
    return "mirrors", "progress", f"resync={dice.choice((1, 5, 15))}s", *drawn


def entries(dice: Random, nodes: Sequence[NodeId]) -> Iterator[Entry]:
    """Yield the set-up, and a few events. Some wait for a critical moment."""
    for name, host in (("a", "n1"), ("b", "n2"), ("c", "n2")):
        yield Entry(MIRRORS_MS, "operator-mirrors", host, ("create", name))
    yield Entry(VMS_MS, "vm-created", "n1", ("v1", "mirrors=a"))
    yield Entry(VMS_MS, "vm-created", "n2", ("v2", "mirrors=b,c"))
    if dice.random() < 0.3:
        yield Entry(0, "migration-network", "n1")
    now = BEGIN_MS
    for _ in range(dice.randint(2, 7)):
        when = dice.choice(list(MIRROR_CONDITIONS)) if dice.random() < 0.35 else None
        yield from _event(dice, nodes, now, when)
        now += dice.randint(0, dice.choice(GAPS_MS))
    yield from _silent_death(Random(now), now)  # its own dice keep the other faults of a seed that has once failed
    yield from _upkeep(Random(now + 1), now)


def _silent_death(dice: Random, until: int) -> Iterator[Entry]:
    """In half of the runs, a disk dies under idle guests, mostly while a mirror depends on it."""
    if dice.random() < 0.5:
        at = dice.randint(BEGIN_MS, until)
        host = dice.choice(HOSTS)
        when = dice.choice((None, "mirror-permitted", "mirror-permitted", "mirror-frozen", "resync-runs"))
        yield Entry(at, "mirror-idle", host, (), dice.choice(OUTAGES_MS), when)
        yield Entry(at + dice.choice((0, 2000)), "mirror-disk-fails", host, (), dice.choice(OUTAGES_MS), when)


def _upkeep(dice: Random, until: int) -> Iterator[Entry]:
    """Half of the runs also have hardware that fails by halves, and an operator's answers to it."""
    for _ in range(dice.choice((0, 0, 1, 3))):
        at = dice.randint(BEGIN_MS, until)
        host = dice.choice(HOSTS)
        if dice.random() < 0.5:
            yield Entry(at, dice.choice(HALF_FAULTS), host, (), dice.choice(OUTAGES_MS))
        else:
            yield Entry(at, "operator-mirrors", host, tuple(dice.choice(UPKEEP).split()))


def _event(dice: Random, nodes: Sequence[NodeId], at: int, when: str | None) -> Iterator[Entry]:
    host = dice.choice(HOSTS)
    node = f"n{dice.choice(nodes)}"
    lasts = dice.choice(OUTAGES_MS)
    match dice.choices(("outage", "both", "disk", "daemon", "move", "drain", "command"), (8, 1, 2, 3, 3, 1, 1))[0]:
        case "outage":
            yield Entry(at, dice.choice(OUTAGES), node, (), lasts, when)
        case "both":
            name = dice.choice(("power-off", "port-down", "daemon-killed"))
            yield from (Entry(at, name, each, (), dice.choice(OUTAGES_MS), when) for each in HOSTS)
        case "disk":
            yield Entry(at, "mirror-disk-fails", host, (), lasts, when)
        case "daemon":
            name = dice.choice(DAEMON_FAULTS)
            yield Entry(at, name, node, ALL_FAULTS[name].words(dice, nodes), lasts, when)
        case "move":
            words = (dice.choice(("v1", "v2")), "n0", dice.choice(("live", "live", "live", "cold")))
            yield Entry(at, "operator-moves", node, words, None, when)
        case "drain":
            yield Entry(at, "operator-drains", host, ("drain",), lasts, when)
        case _:
            yield Entry(at, "operator-mirrors", host, tuple(dice.choice(COMMANDS).split()), None, when)
