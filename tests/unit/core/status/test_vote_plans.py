"""Vote changes obey safety rule 3: majorities before and after each step overlap, and the members keep a majority."""

import contextlib
import itertools

import pytest

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.model.quorum import Whole
from corolistener.core.status import vote_plans
from corolistener.core.status.roster import Presence, Roster, Seat
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId

STATES = {"M": Presence.MEMBER, "X": Presence.DEAD, "J": Presence.JOINING}


def roster(states: str, votes: tuple[int, ...], device: int = 0, two_node: bool = False) -> Roster:
    entries = [NodeEntry(NodeId(node), "", "", 0, None, each) for node, each in enumerate(votes, 1)]
    seats = {entry.id: Seat(entry, STATES[state]) for entry, state in zip(entries, states, strict=True)}
    total = sum(votes) + device
    return Roster(NodeId(1), seats, ConfigId(), True, total, total // 2 + 1, device, device, two_node)


def test_no_step_allows_two_majorities() -> None:
    checked = 0
    for states, votes in itertools.product(("MMMM", "MMMX", "MMJX", "MXXX"), itertools.product((0, 1, 3), repeat=4)):
        now = roster(states, votes)
        parts = [set(part) for size in range(5) for part in itertools.combinations(now.seats, size)]
        for wanted in ({NodeId(node): to} for node in (1, 4) for to in (0, 2, 5)):
            with contextlib.suppress(RequestRefused):
                current = now.votes
                for node, to in vote_plans.plan_vote_steps(now, wanted):
                    before, current = Whole.from_votes(current, 0), current | {node: to}
                    after = Whole.from_votes(current, 0)
                    assert not [
                        part
                        for part in parts
                        if before.is_node_majority(part) and after.is_node_majority(now.seats.keys() - part)
                    ]
                    assert all(whole.is_node_majority(now.nodes_in_state(Presence.MEMBER)) for whole in (before, after))
                    checked += 1
                assert current == now.votes | wanted
    assert checked > 1000


@pytest.mark.parametrize(
    ("states", "votes", "device", "expected", "then"),
    [
        ("MMMXX", (1, 1, 1, 1, 1), 0, 4, (1, 1, 1, 1, 0)),
        ("MMMXX", (2, 2, 1, 2, 1), 0, 6, (2, 2, 1, 1, 0)),
        ("MMMXM", (1, 1, 1, 0, 0), 0, 4, (1, 1, 1, 0, 1)),
        ("MMMX", (1, 1, 1, 0), 0, 3, (1, 1, 1, 0)),
        ("MMMX", (1, 1, 1, 1), 1, 4, (1, 1, 1, 0)),
    ],
)
def test_expected_takes_from_the_dead_and_gives_to_members(
    states: str, votes: tuple[int, ...], device: int, expected: int, then: tuple[int, ...]
) -> None:
    assert tuple(vote_plans.votes_for_expected_total(roster(states, votes, device), expected).values()) == then


def test_refusals() -> None:
    for expected, why in ((2, "too low"), (5, "too high")):
        with pytest.raises(RequestRefused, match=why):
            vote_plans.votes_for_expected_total(roster("MMJX", (1, 1, 1, 1)), expected)
    for now, votes, why in (
        (roster("MMMX", (1, 1, 1, 1)), 0, "2 of 4 votes during this change"),
        (roster("MM", (1, 1)), 0, "give another node more votes"),
        (roster("MX", (1, 1), device=1), 2, "costs the quorum"),
        (roster("MM", (1, 1), two_node=True), 2, "two_node"),
        (roster("MMM", (1, 1, 1)), 10**9, "at most 16"),
    ):
        with pytest.raises(RequestRefused, match=why):
            vote_plans.plan_vote_steps(now, {NodeId(1): votes})
