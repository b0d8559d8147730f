"""Generates short runs that aim at voluntary moves: VMs have rules and preferences, and operators and faults interfere."""

from collections.abc import Iterator, Sequence
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import ALL_FAULTS, Entry

LONGER_MS = 60_000
"""These runs last longer, because each move waits for a hold-off and for the move before it."""
FAULTS = ("power-off", "power-off", "cut", "daemon-killed", "daemon-restarted", "daemon-paused", "hypervisor-stopped", "panic")
MOMENTS = (None, "vm-leaving", "vm-leaving", "vm-half-here", "entries-on-the-wire")


def settings(dice: Random) -> tuple[str, ...]:
    """Return further words of the story command `vms`. Each node has room for three or four VMs."""
    memory = dice.choice((("memory=16G",), ("memory=24G",), ("memory=12G", "overcommit=150")))
    balance = dice.choice(("off", "rules", "memory", "memory"))
    optional = (word for word, share in (("return", 0.7), ("tolerate=1", 0.25)) if dice.random() < share)
    return (*memory, f"balance={balance}", f"hold-off={dice.choice((2, 4, 8))}s", *optional)


def entries(dice: Random, nodes: Sequence[NodeId], created: int, now: int) -> Iterator[Entry]:
    """Yield VMs that users start without regard to their rules, and then requests and faults one after another."""
    hosts = dice.sample([*nodes] * 3, dice.randint(3, min(7, 3 * len(nodes))))
    for number, node in enumerate(hosts, 1):
        size = f"memory={dice.choice((1, 2, 4, 5))}G"
        yield Entry(created, "vm-created", f"n{node}", (f"v{number}", size, *_policy(dice, nodes)))
    for _ in range(dice.randint(2, 7)):
        now += dice.choice((300, 3000, 10_000, 25_000))
        yield _event(dice, nodes, f"v{dice.randint(1, len(hosts))}", now)


def _policy(dice: Random, nodes: Sequence[NodeId]) -> Iterator[str]:
    if dice.random() < 0.5:
        yield "prefer=" + ",".join(f"n{node}:{dice.choice((50, 100))}" for node in dice.sample(nodes, dice.randint(1, 2)))
        yield f"failback={dice.choice(('yes', 'yes', 'no'))}"
    if dice.random() < 0.2:
        yield "nodes=" + ",".join(f"n{node}" for node in dice.sample(nodes, 2))
    if dice.random() < 0.5:
        yield dice.choice(("apart=a", "together=t", "together=t", "together=u"))


def _event(dice: Random, nodes: Sequence[NodeId], vm: str, at: int) -> Entry:
    node, lasts = f"n{dice.choice(nodes)}", dice.choice((6000, 15_000, 30_000))
    name, target = dice.choice(FAULTS), dice.choice((node, f"master|{node}"))
    return dice.choice(
        (
            Entry(at, "operator-drains", node, ("drain",), lasts),
            Entry(at, "daemon-stopped", node, (), lasts),
            Entry(at, "operator-moves", node, (vm, f"n{dice.choice((0, *nodes))}", "live")),
            Entry(at, "operator-sets", node, (vm, *(tuple(_policy(dice, nodes)) or ("prefer=", "together=", "apart=")))),
            Entry(at, "operator-balances", node, (dice.choice(("0", "2", "100", "100")),)),
            Entry(at, "vm-hangs", node, ("vm-migrate-fails",), dice.choice((lasts, None))),
            Entry(at, dice.choice(("user-suspends", "user-stops", "vm-crashes")), node, (vm,)),
            *[Entry(at, name, target, ALL_FAULTS[name].words(dice, nodes), lasts, dice.choice(MOMENTS))] * 3,
        )
    )
