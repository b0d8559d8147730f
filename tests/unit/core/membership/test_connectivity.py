"""Tests which nodes can form a stable ring, and when a node stops its corosync (core/membership/links and connectivity)."""

import pytest

from corolistener.core.membership import connectivity
from corolistener.core.membership.links import find_broken_pairs, find_stable_ring
from corolistener.core.model.config import Cluster, Config, ConfigId, NodeEntry
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.quorum import Whole
from corolistener.core.protocol.actions import Note, StartCorosync, StopCorosync
from corolistener.core.protocol.events import LinksSurveyed, Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

DONE = Outcome(Result.DONE)


def links(*pairs: str) -> dict[NodeId, tuple[NodeId, ...]]:
    """Return each node's link report for a network in which only the given pairs of nodes are connected."""
    nodes = sorted(set("".join(pairs)))
    heard = {one: [other for other in nodes if {one, other} in map(set, pairs)] for one in nodes}
    return {NodeId(int(one)): tuple(NodeId(int(other)) for other in others) for one, others in heard.items()}


@pytest.mark.parametrize(
    ("pairs", "ring"),
    [
        (("12", "13", "23"), (1, 2, 3)),
        (("13", "23"), (1, 3)),
        (("12", "23"), (1, 2)),
        (("12", "23", "24", "25", "34", "35", "45"), (2, 3, 4, 5)),  # top-ranked n1 reaches only n2: the larger ring wins
        (("12", "34"), (1, 2)),
    ],
)
def test_the_ring_that_can_last(pairs: tuple[str, ...], ring: tuple[int, ...]) -> None:
    assert find_stable_ring(links(*pairs), [NodeId(node) for node in range(1, 6)]) == ring


def test_all_nodes_compute_the_same_ring_although_two_of_them_get_no_answer_from_each_other() -> None:
    whole = links("13", "23")
    for away in (1, 2):
        seen = {node: heard for node, heard in whole.items() if node != away}
        assert find_stable_ring(seen, [NodeId(1), NodeId(2), NodeId(3)]) == (1, 3)


def test_a_pair_is_named_only_if_a_third_node_hears_both() -> None:
    assert find_broken_pairs(links("13", "23")) == [(1, 2, 3)]
    assert find_broken_pairs(links("12", "34")) == []


def test_a_node_that_was_just_cut_off_blames_no_other_link() -> None:
    """A node was just isolated: no peer answers the link survey, but knet still reports the links as connected."""
    assert find_broken_pairs({NodeId(3): (NodeId(1), NodeId(2))}) == []


class Node:
    """The core of node `me` in a three-node cluster, without a lease. `actions` returns only the actions on corosync."""

    def __init__(self, me: int) -> None:
        nodes = tuple(NodeEntry(NodeId(each), priority=100 - each) for each in (1, 2, 3))
        self.s = State.from_config(Config(NodeId(me), "boot", "run", Cluster(ConfigId(1), "x", nodes)))
        self.s.mode = Mode.RUNNING
        self.s.quorum.wholes = (Whole(tuple((each.id, 1) for each in nodes)),)
        self.logged = []

    def actions(self, now: int, seen: dict[NodeId, tuple[NodeId, ...]] | None = None) -> list[StopCorosync | StartCorosync]:
        if seen is not None:
            connectivity.on_links_surveyed(self.s, LinksSurveyed(tuple(seen.items())), Instant(now))
        connectivity.stop_or_restart_corosync(self.s, Instant(now))
        taken = self.s.out.take_actions()
        self.logged += [each.code for each in taken if isinstance(each, Note)]
        return [each for each in taken if isinstance(each, StopCorosync | StartCorosync)]

    def stopped(self, now: int) -> None:
        """Make the node stop its corosync at time `now`."""
        assert self.actions(now - connectivity.PATIENCE_MS, links("13", "23")) == []
        [stop] = self.actions(now)
        assert isinstance(stop, StopCorosync)
        assert connectivity.on_action_finished(self.s, stop.ticket, DONE, Instant(now))


@pytest.mark.parametrize("me", [1, 3])
def test_nodes_of_the_ring_stay(me: int) -> None:
    node = Node(me)
    assert node.actions(1000, links("13", "23")) == []
    assert node.actions(1_000_000) == []


def test_a_node_stays_if_the_others_have_no_quorum_or_do_not_hear_it() -> None:
    for pairs in (("23",), ("13",)):
        node = Node(2)
        assert node.actions(1000, links(*pairs)) == []
        assert node.actions(1_000_000) == []


def test_links_that_connect_one_after_the_other_are_no_error() -> None:
    node = Node(2)
    node.actions(1000, links("12", "23"))
    node.actions(3000, links("12", "13", "23"))
    node.actions(1_000_000)
    assert NoteCode.LINK_MISSING not in node.logged


@pytest.mark.parametrize("me", [1, 2, 3])
def test_a_link_that_stays_missing_is_logged_once(me: int) -> None:
    node = Node(me)
    due = 1000 + connectivity.CONNECT_MS
    node.actions(1000, links("13", "23"))
    node.actions(due - 1, links("13", "23"))
    assert due in connectivity.next_deadlines(node.s)
    assert node.logged == []
    node.actions(due)
    assert node.logged[0] is NoteCode.LINK_MISSING
    node.actions(1_000_000)
    assert node.logged.count(NoteCode.LINK_MISSING) == 1


def test_a_link_waits_anew_after_it_has_worked() -> None:
    node = Node(2)
    node.actions(1000, links("12", "23"))
    node.actions(2000, links("12", "13", "23"))
    node.actions(100_000, links("12", "23"))
    assert node.logged == []


def test_a_link_waits_anew_after_a_lease() -> None:
    node = Node(2)
    node.actions(1000, links("12", "23"))
    node.s.lease.ends = Instant(50_000)
    node.actions(2000)
    node.s.lease.ends = None
    node.actions(100_000, links("12", "23"))
    assert node.logged == []


def test_a_node_with_a_lease_stays() -> None:
    node = Node(2)
    assert node.actions(1000, links("13", "23")) == []
    node.s.lease.ends = Instant(1_000_000)
    assert node.actions(100_000) == []


@pytest.mark.parametrize("repaired", [False, True])
def test_a_lease_in_between_does_not_restart_the_wait(repaired: bool) -> None:
    node = Node(2)
    assert node.actions(1000, links("13", "23")) == []
    node.s.lease.ends = Instant(7000)
    assert node.actions(3000, links("12", "13", "23") if repaired else None) == []
    assert connectivity.needs_link_survey(node.s) is not repaired
    node.s.lease.ends = None
    assert [type(each) for each in node.actions(7000)] == ([] if repaired else [StopCorosync])


def test_it_returns_when_it_hears_all_but_not_at_once() -> None:
    node = Node(2)
    node.stopped(10_000)
    assert node.actions(15_000) == []
    assert node.actions(10_000 + connectivity.RETURN_MS - 1, links("12", "13", "23")) == []
    assert connectivity.next_deadlines(node.s)[-1] == 10_000 + connectivity.RETURN_MS
    [start] = node.actions(10_000 + connectivity.RETURN_MS)
    assert isinstance(start, StartCorosync)
    assert connectivity.on_action_finished(node.s, start.ticket, DONE, Instant(21_000))
    node.stopped(40_000)  # only corosync's own port is blocked
    assert node.actions(40_000 + 2 * connectivity.RETURN_MS - 1, links("12", "13", "23")) == []
    assert len(node.actions(40_000 + 2 * connectivity.RETURN_MS)) == 1


def test_it_returns_at_once_when_the_others_need_it() -> None:
    node = Node(2)
    node.stopped(10_000)
    [start] = node.actions(10_001, {NodeId(2): (NodeId(3),), NodeId(3): ()})
    assert isinstance(start, StartCorosync)


def test_a_stop_that_fails_is_tried_again_later() -> None:
    node = Node(2)
    assert node.actions(1000, links("13", "23")) == []
    [stop] = node.actions(6000)
    assert node.actions(6001) == []
    assert connectivity.on_action_finished(node.s, stop.ticket, Outcome(Result.FAILED, "no systemctl"), Instant(7000))
    assert node.actions(7001) == []
    assert node.s.connectivity.retry_at in connectivity.next_deadlines(node.s)
    assert len(node.actions(node.s.connectivity.retry_at)) == 1
