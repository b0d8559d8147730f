"""Generates the random values for VMs: how nodes are fenced, how much memory they have, and which VMs their users create."""

from dataclasses import dataclass
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.faults.disk import DISK_CONDITIONS, DISK_FAULTS
from corolistener.sim.faults.registry import IT, Entry
from corolistener.sim.faults.vms import TRUSTING, VMS_MOST

FENCING = (
    *[("watchdog=10s",)] * 8,
    *[("watchdog=10s", "agents")] * 5,
    *[("watchdog=off", "agents")] * 3,
    ("watchdog=60s", "agents"),
    ("watchdog=off",),
    *[("watchdog=10s", "agents", "weak")] * 2,
    ("watchdog=10s", "weak"),
    ("watchdog=off", "proofs=farewell,suspend,operator"),
)
FIRST_HOLDING_SEED = 2_000_000
"""Lower seeds have no holds: tests name them, and a hold would change their runs."""
STANDS_STILL = 0.7
"""The probability that one node is suspended for longer than any timeout. Applies only if the nodes are virtual machines."""


@dataclass(frozen=True, slots=True)
class VmDraw:
    """The randomly generated VM part of a plan.

    - `words`: the arguments of the story command `vms`.
    - `created`: the plan entries that create the VMs, and possibly an entry that suspends a node.
    - `excluded`: the faults that must not occur, because they would break the assumptions of the cluster's fencing setup.
    - `absent`: the nodes that stay off at the end of the run, always a minority.
    """

    words: tuple[str, ...]
    created: tuple[Entry, ...]
    excluded: frozenset[str]
    absent: tuple[NodeId, ...]


def draw_vms(dice: Random, vms: int, nodes: list[NodeId], now: int, ends: int) -> VmDraw:
    """Generate at most `vms` VMs, most of them created at about `now`. Half of all clusters have little memory."""
    count = dice.randint(1, min(vms, VMS_MOST))
    sizes = [dice.choice((1, 2, 2, 4, 8)) for _ in range(count)]
    need = sum(sizes)
    tight = max(16, need * dice.choice((2, 3, 6)) // (2 * len(nodes)))
    memory = ",".join(f"{max(tight + dice.randint(-4, 8), 8)}G" for _ in nodes)
    fencing = dice.choice(FENCING)
    words = [*fencing, f"memory={memory}", f"boots={dice.choice(('5s', '20s', '20s', 'never'))}"]
    words += ([f"limit={max(2, count)}"] if dice.random() < 0.2 else []) + [f"parallel={dice.choice((1, 4))}"]
    room = {node: int(text.removesuffix("G")) for node, text in zip(nodes, memory.split(","), strict=True)}
    created = []
    for number, size in enumerate(sizes, 1):
        node = max(nodes, key=lambda each: room[each]) if dice.random() < 0.5 else dice.choice(nodes)
        if room[node] < size:
            continue
        room[node] -= size
        at = now + dice.randint(0, 3000) if dice.random() < 0.8 else dice.randint(now, ends)
        created.append(
            Entry(at, "vm-created", f"n{node}", (f"v{number}", f"memory={size}G", *_draw_vm_policy_words(dice, nodes, node)))
        )
    words += [f"shutdown={dice.choice(('migrate', 'migrate', 'stop', 'refuse'))}"] + (["locks"] if dice.random() < 0.5 else [])
    excluded = TRUSTING if "suspend" in " ".join(fencing) else frozenset()
    if "weak" not in fencing:
        excluded |= {"machine-suspended"}
    elif dice.random() < STANDS_STILL:
        at = now + dice.choice((9000, 12_000, 20_000))
        created.append(Entry(at, "machine-suspended", f"n{dice.choice(nodes)}", (), dice.choice((25_000, 40_000))))
    absent = dice.sample(nodes, dice.randint(0, (len(nodes) - 1) // 2)) if dice.random() < 0.5 else []
    return VmDraw(tuple(words), tuple(created), excluded, tuple(sorted(absent)))


def draw_hold_words(seed: int) -> tuple[str, ...]:
    """Return the words of the story command `vms` that set the hold of this seed."""
    if seed < FIRST_HOLDING_SEED:
        return ("hold=off",)
    return Random(f"hold {seed}").choice(((), (), (), (), ("hold=20s",), ("hold=off",)))


def _draw_vm_policy_words(dice: Random, nodes: list[NodeId], node: NodeId) -> list[str]:
    found = []
    if dice.random() < 0.3:
        found.append(f"priority={dice.randint(1, 9)}")
    if dice.random() < 0.2:
        found.append(f"order={dice.randint(1, 3)}")
    if dice.random() < 0.1:
        found.append(f"nodes={','.join(f'n{each}' for each in sorted({node, dice.choice(nodes)}))}")
    if dice.random() < 0.15:
        found.append(f"{dice.choice(('apart', 'apart', 'together'))}={dice.choice('gh')}")
    return found


# -- Gives some random runs with VMs a heartbeat disk, and draws its faults.


SHARE = 0.35
FIRST_SEED = 1_000_000
"""Lower seeds have no disk: tests name them, and a disk would change their runs."""


def draw_disk_faults(seed: int, nodes: list[NodeId], now: int, ends: int) -> list[Entry] | None:
    """Return the faults of the disk between `now` and `ends`; None if this run has no disk."""
    dice = Random(f"disk {seed}")
    if seed < FIRST_SEED or dice.random() >= SHARE:
        return None
    found = []
    for name in dice.choices(list(DISK_FAULTS), [each.weight for each in DISK_FAULTS.values()], k=dice.choice((0, 2, 8))):
        fault = DISK_FAULTS[name]
        when = dice.choice((None, None, *DISK_CONDITIONS))
        target = IT if when else f"n{dice.choice(nodes)}"
        lasts = dice.choice(fault.lasts) if fault.lasts else None
        found.append(Entry(dice.randint(now, ends), name, target, fault.words(dice, nodes), lasts, when))
    return found
