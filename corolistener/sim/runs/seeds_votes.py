"""Generates the random quorum setup of a run: votes per node, expected votes, votequorum options, a quorum device, and the
related faults.

A separate random generator is used, so that these choices do not change the other values generated from the seed.
"""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.faults.registry import Entry
from corolistener.sim.faults.votes import VOTES_FAULTS

PLAIN = 0.45
SHARES = (0, 0, 1, 3, 6)
APART_MS = (12_000, 25_000, 40_000)
CUT_MS = (6000, 12_000, 25_000)
EVERY_MS = (300, 12_000)
CHANGING = 0.5
"""The probability that an operator changes votes during a run. Applies only to runs with unequal votes."""
CHANGES = (3, 8)

Draw = Callable[[Random, int], QuorumOptions]


def _weights(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions(tuple(dice.choice((1, 1, 2, 3)) for _ in range(count)))


def _too_few(dice: Random, count: int) -> QuorumOptions:
    flags = (("allow_downscale",), ("wait_for_all",), (), (), ())
    return QuorumOptions((), dice.randint(1, count - 1), 0, dice.choice(flags))


def _last_man(dice: Random, count: int) -> QuorumOptions:
    others = ((), ("wait_for_all",), ("wait_for_all",), ("auto_tie_breaker",))
    return QuorumOptions((), 0, 0, ("last_man_standing", *dice.choice(others)))


def _tie(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions((), 0, 0, ("auto_tie_breaker",))


def _device(dice: Random, count: int) -> QuorumOptions:
    votes = _weights(dice, count).votes if dice.random() < 0.2 else ()
    return QuorumOptions(votes, 0, dice.choice((1, count - 1)))


def _all(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions((), 0, 0, ("wait_for_all",))


KINDS: tuple[Draw, ...] = (_weights, _too_few, _too_few, _last_man, _tie, _device, _device, _all)


def draw_votes(seed: int, nodes: list[NodeId], begin: int, ends: int) -> tuple[QuorumOptions, list[Entry]]:
    """Generate the quorum settings of corosync.conf, and random quorum faults between the times `begin` and `ends`."""
    dice = Random(f"votes of {seed}")
    options = QuorumOptions() if dice.random() < PLAIN else dice.choice(KINDS)(dice, len(nodes))
    faults = [name for name in VOTES_FAULTS if options.device or not name.startswith("device")]
    entries, now = list[Entry](), begin
    if options != QuorumOptions() and dice.random() < 0.3:
        entries.append(_parts(dice, nodes, 0, dice.choice(APART_MS)))  # the cluster boots with a partitioned network
    for _ in range(dice.choice(SHARES)):
        now += dice.randint(*EVERY_MS)
        name = dice.choices(faults, [VOTES_FAULTS[each].weight for each in faults])[0]
        if name in ("side-shrinks", "votes-told") or (options != QuorumOptions() and dice.random() < 0.5):
            lasts = dice.choice(CUT_MS)
            entries.append(_parts(dice, nodes, now, lasts))
            now += dice.randint(0, lasts)
        entries += _strikes(dice, nodes, now, name)
    changes = _changes(seed, options, nodes, begin, ends)
    return replace(options, changing=bool(changes)), [entry for entry in entries + changes if entry.at < ends]


def _changes(seed: int, options: QuorumOptions, nodes: list[NodeId], begin: int, ends: int) -> list[Entry]:
    """Generate an operator's changes of votes, with a separate random generator."""
    dice = Random(f"vote changes of {seed}")
    if not options.votes or dice.random() >= CHANGING:
        return []
    times = sorted(dice.randint(begin, ends) for _ in range(dice.randint(*CHANGES)))
    return [entry for at in times for entry in _strikes(dice, nodes, at, "votes-changed")]


def _strikes(dice: Random, nodes: list[NodeId], at: int, name: str) -> list[Entry]:
    """Choose the duration and the targets of one fault. Returns one entry for each target."""
    fault = VOTES_FAULTS[name]
    lasts_ms = dice.choice(fault.lasts) if fault.lasts else None
    struck = dice.sample(nodes, dice.randint(1, len(nodes))) if name == "sample-started" else [dice.choice(nodes)]
    return [Entry(at, name, f"n{node}", fault.words(dice, nodes), lasts_ms) for node in struck]


def _parts(dice: Random, nodes: list[NodeId], at: int, lasts: int) -> Entry:
    first, *others = sorted(dice.sample(nodes, dice.randint(1, len(nodes) - 1)))
    return Entry(at, "cut", f"n{first}", tuple(f"n{node}" for node in others), lasts)


def may_stay_off(options: QuorumOptions, nodes: list[NodeId], absent: tuple[NodeId, ...]) -> bool:
    """Return whether the cluster works without the `absent` nodes. This is the case if the other nodes have a majority, the
    votes do not change, and wait_for_all is not set."""
    votes = {node: options.votes_of(node - 1) for node in nodes}
    there = sum(count for node, count in votes.items() if node not in absent)
    most = 2 * there > sum(votes.values()) and 2 * there > sum(votes.values()) - options.device
    return most and not options.changing and "wait_for_all" not in options.flags
