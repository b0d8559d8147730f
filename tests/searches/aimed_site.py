"""Generates runs of an ordinary bad day: a switch reboots, a cable is pulled, a server is away, a UPS shuts hosts down."""

from collections.abc import Callable, Iterator, Sequence
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import Entry

Event = Callable[[Random, Sequence[NodeId], int], Iterator[Entry]]
AWAY_MS = (3000, 8000, 15_000, 15_000, 30_000, 30_000, 60_000, 60_000, 130_000, 300_000)
"""The durations of an outage. A managed switch needs one to five minutes for a reboot."""
APART_MS = (0, 3000, 10_000, 40_000)
LATE_MS = (0, 0, 4000, 30_000)
"""How long a port that has a carrier does not forward. Spanning tree blocks it for 30 s."""
CALM_MS = (2000, 15_000, 40_000, 80_000)


def settings(dice: Random) -> tuple[str, ...]:
    """Return further words of the story command `vms`."""
    untimed = ("proofs=farewell,agent,disk,operator",) * (dice.random() < 0.2)
    return (*untimed, *["disk-on-storage"] * (dice.random() < 0.6), *["shutdown=stop"] * (dice.random() < 0.2))


def entries(dice: Random, nodes: Sequence[NodeId], created: int, now: int) -> Iterator[Entry]:
    """Yield a VM for most nodes, and one or two events. The second begins after the first has ended."""
    for node in dice.sample(nodes, dice.randint(len(nodes) - 1, len(nodes))):
        yield Entry(created, "vm-created", f"n{node}", (f"v{node}", f"order={dice.randint(0, 2)}"))
    for _ in range(dice.choice((1, 1, 2))):
        faults = list(dice.choice(EVENTS)(dice, nodes, now + dice.randint(3000, 4000)))
        yield from faults
        now = end_of(faults) + dice.choice(CALM_MS)


def end_of(faults: Sequence[Entry]) -> int:
    """Return the time at which the last of these faults has ended, and its port forwards."""
    late = [int(word.removeprefix("late=")) for each in faults for word in each.words if word.startswith("late=")]
    return max(each.at + (each.lasts or 0) for each in faults) + max(late, default=0)


def _storage(dice: Random) -> tuple[str, ...]:
    return dice.choice(((), (), (), ("storage",), ("storage", "writing")))


def _switch_reboots(dice: Random, nodes: Sequence[NodeId], now: int) -> Iterator[Entry]:
    away_ms, apart_ms, words = dice.choice(AWAY_MS), dice.choice(APART_MS), (f"late={dice.choice(LATE_MS)}", *_storage(dice))
    for node in nodes:
        yield Entry(now, "port-down", f"n{node}", words, away_ms + dice.randint(0, apart_ms))


def _cable_is_pulled(dice: Random, nodes: Sequence[NodeId], now: int) -> Iterator[Entry]:
    node, words = f"n{dice.choice(nodes)}", (f"late={dice.choice(LATE_MS)}", *_storage(dice))
    yield Entry(now, "port-down", dice.choice((node, f"master|{node}")), words, dice.choice(AWAY_MS[:-1]))


def _server_is_away(dice: Random, nodes: Sequence[NodeId], now: int) -> Iterator[Entry]:
    """The quorum device, the heartbeat disk or the storage is away, often while a node is off or reboots."""
    away_ms = dice.choice(AWAY_MS[:-1])
    if dice.random() < 0.7:
        name, earlier_ms = dice.choice(("host-shuts-down", "power-off")), dice.choice((1000, 20_000, 40_000))
        yield Entry(now, name, f"n{dice.choice(nodes)}", (), earlier_ms + dice.randint(0, 2 * away_ms))
        now += earlier_ms
    if dice.random() < 0.7:
        yield Entry(now, "device-lost", "n1", (), away_ms)
    else:
        words = ("writing",) * (dice.random() < 0.5)
        yield from (Entry(now, "storage-hangs", f"n{node}", words, away_ms) for node in nodes)
    yield Entry(now, dice.choice(("disk-cut", "disk-hangs")), "n1", ("all",), away_ms)


def _hosts_shut_down(dice: Random, nodes: Sequence[NodeId], now: int) -> Iterator[Entry]:
    """A UPS shuts the hosts down in turn. They boot in another order, and their ports may forward late."""
    pause_ms, apart_ms = dice.choice((0, 2000, 10_000, 30_000)), dice.choice(APART_MS)
    back = now + len(nodes) * pause_ms + 50_000
    for turn, node in enumerate(dice.sample(nodes, len(nodes))):
        at, boots = now + turn * pause_ms, back + dice.randint(0, apart_ms)
        yield Entry(at, "host-shuts-down", f"n{node}", (), boots - at)
        if late_ms := dice.choice(LATE_MS):
            yield Entry(boots - 1, "port-down", f"n{node}", ("carrier",), late_ms)


def _one_reboots(dice: Random, nodes: Sequence[NodeId], now: int) -> Iterator[Entry]:
    """A host reboots while another is down."""
    down, other = dice.sample(nodes, 2)
    later_ms, reboot_ms = dice.choice((20_000, 40_000)), dice.choice(AWAY_MS[3:-2])
    yield Entry(now, dice.choice(("host-shuts-down", "power-off")), f"n{down}", (), later_ms + dice.randint(0, 2 * reboot_ms))
    yield Entry(now + later_ms, "host-shuts-down", f"n{other}", dice.choice(((), ("reboots",))), reboot_ms)


EVENTS: tuple[Event, ...] = (
    *(_switch_reboots, _switch_reboots, _switch_reboots, _cable_is_pulled, _cable_is_pulled),
    *(_server_is_away, _server_is_away, _hosts_shut_down, _hosts_shut_down, _one_reboots),
)
