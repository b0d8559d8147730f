"""Sequences of related faults. Independent random faults would rarely hit the same node in the required order.

The details of a sequence are random, as for any other fault. A run can contain several sequences, and the run's other faults
still occur during them.
"""

from collections.abc import Callable, Iterator
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import ALL_FAULTS, MASTER, Entry
from corolistener.sim.faults.vms import ITS

Episode = Callable[[Random, list[NodeId], int], Iterator[Entry]]

SIDES = ("vm-leaving", "vm-arriving", "vm-arriving", "vm-half-gone", "vm-half-gone", "vm-half-here")
AWAY = ("power-off", "power-off", "daemon-stopped", "daemon-stopped", "corosync-stopped", "cut", "daemon-killed")
LONG_MS = (6000, 12_000, 25_000)
AGAIN_MS = (4000, 7000, 14_000)
STUCK_MS = (45_000, 60_000)
CUT_MS = (15_000, 22_000, 25_000)
LOST = ("corosync-hangs", "corosync-hangs", "machine-paused", "machine-paused", "power-off", "cut", "corosync-stopped")
OFTEN = (*("power-off",) * 3, *("daemon-stopped",) * 2)
SELDOM = ("daemon-killed", "daemon-paused", "machine-paused", "cut", "corosync-hangs")
MET = (
    *(*OFTEN, *SELDOM),
    *("vm-crashes", "user-starts", "user-stops", "hypervisor-stopped", "vm-hangs", "storage-lost", "operator-moves"),
)


def draw_episodes(dice: Random, nodes: list[NodeId], begin: int, end: int, barred: frozenset[str]) -> list[Entry]:
    """Generate up to three random fault sequences between the times `begin` and `end`, without the `barred` faults."""
    found = list[Entry]()
    for _ in range(dice.choice((0, 1, 1, 2, 3))):
        found += dice.choice(EPISODES)(dice, nodes, begin + dice.choice((0, 1000, 5000, 15_000)))
    return [each for each in found if each.at < end and each.fault not in barred]


def _draw_fail_return_fail(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate this sequence: a node fails, usually long enough for its VMs to be relocated. Then the node returns, receives
    VMs, and fails again."""
    node = dice.choice(nodes)
    away = dice.choice(LONG_MS)
    yield _draw_fault_entry(dice, nodes, now, dice.choice(AWAY), f"n{node}", away)
    now += away + dice.choice((4000, 8000, 12_000))
    yield _draw_fault_entry(dice, nodes, now, "operator-fills", f"n{node}")
    now += dice.choice((1000, 3000, 6000))
    yield _draw_fault_entry(dice, nodes, now, dice.choice(LOST), f"n{node}", dice.choice(AGAIN_MS))


def _draw_repeated_vm_crashes(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate faults that make the VMs of one node crash repeatedly, or fail to start on that node."""
    node = f"n{dice.choice(nodes)}"
    if dice.random() < 0.5:
        operation = dice.choice(("start", "start", "resume"))
        yield Entry(now, "vm-hangs", node, (f"vm-{operation}-fails",), dice.choice((6000, 12_000)))
    for _ in range(dice.randint(1, 5)):
        yield Entry(now, "vm-crashes", node, (ITS,))
        now += dice.choice((1000, 2000, 4000))


def _draw_faults_during_migration(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate VM migrations, and faults that hit the source, the target or both during the migrations."""
    yield _draw_fault_entry(dice, nodes, now, "operator-fills", f"n{dice.choice(nodes)}")
    for _ in range(dice.randint(1, 3)):
        side = dice.choice(SIDES)
        fault = dice.choice(MET)
        entry = _draw_fault_entry(dice, nodes, now + dice.choice((0, 100, 500, 1500)), fault, "it")
        yield Entry(entry.at, fault, "it", _aim_at_migrating_vm(fault, entry.words), entry.lasts, side)


def _draw_failed_cleanup_on_return(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate this sequence: a node is cut off until its VMs run elsewhere. Then the node returns, but its attempts to destroy
    its stale instances hang or fail."""
    node = dice.choice(nodes)
    yield Entry(now, "vm-hangs", f"n{node}", (dice.choice(("vm-stop", "vm-stop-fails")),), dice.choice(STUCK_MS))
    now += dice.choice((0, 500, 3000))
    yield Entry(now, "cut", f"n{node}", (), dice.choice(CUT_MS))
    if dice.random() < 0.5:
        yield _draw_fault_entry(dice, nodes, now + dice.choice((25_000, 35_000)), dice.choice(LOST), f"n{dice.choice(nodes)}")


def _draw_rolling_restart(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate an upgrade: either a rolling restart of all daemons, or several restarts of the master's daemon."""
    for node in dice.sample(nodes, len(nodes)):
        target = f"n{node}" if dice.random() < 0.5 else f"{MASTER}|n{node}"
        yield _draw_fault_entry(dice, nodes, now, "daemon-restarted", target)
        now += dice.choice((2500, 4000, 6000))


def _draw_rollback_in_majority(dice: Random, nodes: list[NodeId], now: int) -> Iterator[Entry]:
    """Generate this sequence: a minority of nodes is off and misses many ledger changes. Then one up-to-date node has its
    ledger rolled back, and all other up-to-date nodes lose power."""
    order = dice.sample(nodes, len(nodes))
    away = order[: (len(nodes) - 1) // 2]
    back = order[-1]
    rest = order[(len(nodes) - 1) // 2 : -1]
    for node in away:
        yield Entry(now, "power-off", f"n{node}", (), 14_000)
    for later in (6000, 8000):
        yield _draw_fault_entry(dice, nodes, now + later, "operator-fills", f"n{dice.choice([back, *rest])}")
    for later in (7000, 9000):
        yield _draw_fault_entry(dice, nodes, now + later, "operator-drains", f"n{back}", 60_000)
    words = dice.choice((("backup", "2"), ("backup", "9"), ("snapshot", "1"), ("clone", f"n{away[0] if away else back}")))
    yield Entry(now + 13_000, "store-goes-back", f"n{back}", words, 50)
    for node in rest:
        yield Entry(now + 13_000, "power-off", f"n{node}", (), dice.choice((20_000, 40_000)))


def _aim_at_migrating_vm(fault: str, words: tuple[str, ...]) -> tuple[str, ...]:
    """Return the fault's arguments, changed so that a VM fault affects the VM that is being migrated."""
    return (ITS, *words[1:]) if fault.startswith(("vm-crashes", "user-", "operator-moves")) else words


def _draw_fault_entry(dice: Random, nodes: list[NodeId], at: int, name: str, target: str, lasts: int | None = None) -> Entry:
    fault = ALL_FAULTS[name]
    lasts = lasts if lasts is not None or not fault.lasts else dice.choice(fault.lasts)
    return Entry(at, name, target, fault.words(dice, nodes), lasts)


EPISODES: tuple[Episode, ...] = (
    *(
        _draw_fail_return_fail,
        _draw_fail_return_fail,
        _draw_repeated_vm_crashes,
        _draw_faults_during_migration,
        _draw_faults_during_migration,
    ),
    *(_draw_failed_cleanup_on_return, _draw_rollback_in_majority),
    *(_draw_rolling_restart, _draw_rolling_restart),
)
