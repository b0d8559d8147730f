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


def _draw_unequal_votes(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions(tuple(dice.choice((1, 1, 2, 3)) for _ in range(count)))


def _draw_low_expected_votes(dice: Random, count: int) -> QuorumOptions:
    flags = (("allow_downscale",), ("wait_for_all",), (), (), ())
    return QuorumOptions((), dice.randint(1, count - 1), 0, dice.choice(flags))


def _draw_last_man_standing(dice: Random, count: int) -> QuorumOptions:
    others = ((), ("wait_for_all",), ("wait_for_all",), ("auto_tie_breaker",))
    return QuorumOptions((), 0, 0, ("last_man_standing", *dice.choice(others)))


def _auto_tie_breaker_options(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions((), 0, 0, ("auto_tie_breaker",))


def _draw_quorum_device(dice: Random, count: int) -> QuorumOptions:
    votes = _draw_unequal_votes(dice, count).votes if dice.random() < 0.2 else ()
    return QuorumOptions(votes, 0, dice.choice((1, count - 1)))


def _wait_for_all_options(dice: Random, count: int) -> QuorumOptions:
    return QuorumOptions((), 0, 0, ("wait_for_all",))


KINDS: tuple[Draw, ...] = (
    _draw_unequal_votes,
    _draw_low_expected_votes,
    _draw_low_expected_votes,
    _draw_last_man_standing,
    _auto_tie_breaker_options,
    _draw_quorum_device,
    _draw_quorum_device,
    _wait_for_all_options,
)


def draw_quorum_setup(seed: int, nodes: list[NodeId], begin: int, ends: int) -> tuple[QuorumOptions, list[Entry]]:
    """Generate the quorum settings of corosync.conf, and random quorum faults between the times `begin` and `ends`."""
    dice = Random(f"votes of {seed}")
    options = QuorumOptions() if dice.random() < PLAIN else dice.choice(KINDS)(dice, len(nodes))
    faults = [name for name in VOTES_FAULTS if options.device or not name.startswith("device")]
    entries = list[Entry]()
    now = begin
    if options != QuorumOptions() and dice.random() < 0.3:
        entries.append(_draw_partition(dice, nodes, 0, dice.choice(APART_MS)))  # the cluster boots with a partitioned network
    for _ in range(dice.choice(SHARES)):
        now += dice.randint(*EVERY_MS)
        name = dice.choices(faults, [VOTES_FAULTS[each].weight for each in faults])[0]
        if name in ("side-shrinks", "votes-told") or (options != QuorumOptions() and dice.random() < 0.5):
            lasts = dice.choice(CUT_MS)
            entries.append(_draw_partition(dice, nodes, now, lasts))
            now += dice.randint(0, lasts)
        entries += _draw_fault_entries(dice, nodes, now, name)
    changes = _draw_vote_changes(seed, options, nodes, begin, ends)
    return replace(options, changing=bool(changes)), [entry for entry in entries + changes if entry.at < ends]


def _draw_vote_changes(seed: int, options: QuorumOptions, nodes: list[NodeId], begin: int, ends: int) -> list[Entry]:
    """Generate an operator's changes of votes, with a separate random generator."""
    dice = Random(f"vote changes of {seed}")
    if not options.votes or dice.random() >= CHANGING:
        return []
    times = sorted(dice.randint(begin, ends) for _ in range(dice.randint(*CHANGES)))
    return [entry for at in times for entry in _draw_fault_entries(dice, nodes, at, "votes-changed")]


def _draw_fault_entries(dice: Random, nodes: list[NodeId], at: int, name: str) -> list[Entry]:
    """Choose the duration and the targets of one fault. Returns one entry for each target."""
    fault = VOTES_FAULTS[name]
    lasts_ms = dice.choice(fault.lasts) if fault.lasts else None
    struck = dice.sample(nodes, dice.randint(1, len(nodes))) if name == "sample-started" else [dice.choice(nodes)]
    return [Entry(at, name, f"n{node}", fault.words(dice, nodes), lasts_ms) for node in struck]


def _draw_partition(dice: Random, nodes: list[NodeId], at: int, lasts: int) -> Entry:
    first, *others = sorted(dice.sample(nodes, dice.randint(1, len(nodes) - 1)))
    return Entry(at, "cut", f"n{first}", tuple(f"n{node}" for node in others), lasts)


def may_stay_off(options: QuorumOptions, nodes: list[NodeId], absent: tuple[NodeId, ...]) -> bool:
    """Return whether the cluster works without the `absent` nodes. This is the case if the other nodes have a majority, the
    votes do not change, and wait_for_all is not set."""
    votes = {node: options.votes_of(node - 1) for node in nodes}
    there = sum(count for node, count in votes.items() if node not in absent)
    most = 2 * there > sum(votes.values()) and 2 * there > sum(votes.values()) - options.device
    return most and not options.changing and "wait_for_all" not in options.flags
