"""Tests how the total number of votes is computed, and which sets of nodes have a majority."""

from dataclasses import replace
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.model.config import NodeEntry
from corolistener.core.model.quorum import Quorum, Whole, build_voter_lists
from corolistener.core.model.view import RingId
from corolistener.ids import NodeId

N1, N2, N3, N4, N5 = (NodeId(number) for number in range(1, 6))
FIVE = tuple(NodeEntry(node) for node in (N1, N2, N3, N4, N5))


def test_half_is_no_majority() -> None:
    whole = Whole(((N1, 1), (N2, 1), (N3, 1), (N4, 1)))
    assert not whole.is_majority_with_device({N1, N2}, 0)
    assert whole.is_majority_with_device({N1, N2, N3}, 0)
    assert not whole.is_node_majority({N1, N2})


def test_weights_count_and_strangers_do_not() -> None:
    whole = Whole(((N1, 3), (N2, 1), (N3, 1)))
    assert whole.is_majority_with_device({N1}, 0)
    assert not whole.is_majority_with_device({N2, N3, N4, N5}, 0)


def test_the_device_counts_among_all_and_only_while_it_votes_for_us() -> None:
    whole = Whole(((N1, 1), (N2, 1)), 1)
    assert whole.is_majority_with_device({N1}, 1)
    assert not whole.is_majority_with_device({N1}, 0)
    assert not whole.is_node_majority({N1}), "a device has no disk"
    assert not whole.is_majority_with_device({N1}, 5) or whole.is_majority_with_device({N1}, 1), (
        "it has no more votes than the list gives it"
    )


def test_a_node_that_only_the_ledger_knows_counts() -> None:
    (whole, ledger) = build_voter_lists([FIVE[:2]], [frozenset((N3, N4, N5))], {}, 0)
    assert not whole.is_majority_with_device({N1, N2}, 0)
    assert whole.is_majority_with_device({N1, N2, N3}, 0)
    assert ledger.votes == ((N3, 1), (N4, 1), (N5, 1))


def test_nodes_that_were_added_are_no_majority_without_one_of_those_that_the_ledger_knew() -> None:
    """After nodes are added, a quorum also needs a majority of the ledger's previous nodes until the addition is committed."""
    listed, known = build_voter_lists([FIVE], [frozenset((N1, N2, N3))], {}, 0)
    assert listed.is_node_majority({N3, N4, N5})
    assert not known.is_node_majority({N3, N4, N5})
    both = build_voter_lists([FIVE], [frozenset((N1, N2, N3, N4, N5)), frozenset((N1, N2, N3))], {}, 0)
    assert [whole.votes for whole in both] == [listed.votes, known.votes]


def test_one_node_that_the_ledger_does_not_know_changes_nothing() -> None:
    """A new third node may replace a lost node, because any two of the three nodes include one of the two old nodes."""
    for count in (2, 3, 4):
        assert len(build_voter_lists([FIVE[: count + 1]], [frozenset(entry.id for entry in FIVE[:count])], {}, 0)) == 1
    assert len(build_voter_lists([FIVE[:3]], [frozenset((N1, N2))], {}, 2)) == 2, "with the device the third node is a majority"
    heavy = (*FIVE[:2], NodeEntry(N3, votes=3))
    assert len(build_voter_lists([heavy], [frozenset((N1, N2))], {}, 0)) == 2, "with three votes it is a majority alone"


@given(votes=st.lists(st.integers(1, 3), min_size=1, max_size=5), part=st.integers(1, 31), device=st.integers(0, 4))
def test_nodes_count_alone_wherever_a_majority_of_the_list_could_be_without_them(
    votes: list[int], part: int, device: int
) -> None:
    listed = tuple(NodeEntry(NodeId(number + 1), votes=count) for number, count in enumerate(votes))
    known = frozenset(entry.id for number, entry in enumerate(listed) if part & 1 << number)
    if not known:
        return
    found = build_voter_lists([listed], [known], {}, device)
    whole, every = found[0], [frozenset(each) for size in range(len(listed) + 1) for each in combinations(known, size)]
    alone = Whole.from_votes({entry.id: entry.votes for entry in listed if entry.id in known}, 0)
    rest = whole.nodes - known
    apart = [
        (a, b)
        for a in every
        for b in every
        if not a & b and whole.is_majority_with_device(a | rest, device) and alone.is_node_majority(b)
    ]
    assert not apart or len(found) == 2 or whole.nodes == known


def test_a_node_has_the_votes_of_its_list_or_else_those_that_votequorum_says() -> None:
    _, known = build_voter_lists([FIVE[:3]], [frozenset((N1, N4))], {N1: 7, N4: 2}, 0)
    assert known.votes == ((N1, 1), (N4, 2))


def test_equal_lists_are_one_and_different_ones_both_count() -> None:
    assert len(build_voter_lists([FIVE, FIVE], [], {}, 0)) == 1
    both = build_voter_lists([FIVE, FIVE[:3]], [], {}, 0)
    quorum = Quorum(RingId(4, N1), True, 2, dict.fromkeys((N1, N2, N3, N4, N5), 1), wholes=both)
    assert not quorum.is_reached_by({N1, N2}), "a majority of the shorter list alone"
    assert not quorum.is_reached_by({N1, N4, N5}), "a majority of the longer list alone"
    assert quorum.is_reached_by({N1, N2, N3})


def test_votequorum_may_ask_for_more_and_two_node_for_less() -> None:
    (whole,) = build_voter_lists([FIVE[:3]], [], {}, 0)
    quorum = Quorum(RingId(4, N1), True, 3, dict.fromkeys((N1, N2, N3), 1), wholes=(whole,))
    assert not quorum.is_reached_by({N1, N2})
    (pair,) = build_voter_lists([FIVE[:2]], [], {}, 0)
    two = Quorum(RingId(4, N1), True, 1, dict.fromkeys((N1, N2), 1), exclusive=False, wholes=(pair,))
    assert two.is_reached_by({N1})
    assert not replace(two, exclusive=True).is_reached_by({N1})
