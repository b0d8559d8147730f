"""When the core sets votequorum's expected votes: core/membership/recount."""

import pytest

from corolistener.core.machine import Core
from corolistener.core.membership import recount
from corolistener.core.model.config import Cluster, Config, ConfigId
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import Action, TellExpected
from corolistener.core.protocol.events import QuorumChanged
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

N1, N2, N3 = map(NodeId, (1, 2, 3))
RING, NEXT = RingId(8, N1), RingId(12, N1)
ALL = (N1, N2, N3)


@pytest.mark.parametrize(
    ("needed", "own", "here", "device", "wrong"),
    [
        (4, 3, ALL, 0, True),
        (2, 3, ALL, 0, False),
        (3, 3, (N1,), 0, True),
        (2, 3, (N1,), 0, False),
        (4, 7, ALL, 0, False),
        (4, 0, ALL, 0, False),
        (1, 2, (N1,), 0, False),
        (3, 2, ALL, 2, False),
        (3, 2, ALL, 0, True),
    ],
)
def test_what_is_too_much(needed: int, own: int, here: tuple[NodeId, ...], device: int, wrong: bool) -> None:
    """votequorum's threshold is too high if it exceeds both a majority of the expected votes and a majority of those present.

    The votes present include the quorum device. If the local corosync's expected votes are unknown (0), the result is False.
    """
    quorum = Quorum(RING, needed=needed, own=own, device=device, votes=dict.fromkeys(ALL, 1))
    assert recount.is_threshold_too_high(quorum, here) == wrong


def stuck() -> State:
    """Return the state of a three-node ring in which votequorum requires four votes although only three exist."""
    s = Core(Config(N1, "boot", "run-1", Cluster(ConfigId(1), "VMmanager", ()))).state
    s.group.ring, s.group.ring_nodes = RING, ALL
    s.quorum = Quorum(RING, needed=4, own=3, votes=dict.fromkeys(ALL, 1))
    return s


def told(s: State, now: int) -> list[Action]:
    recount.correct_expected_votes(s, Instant(now))
    return [each for each in s.out.take_actions() if isinstance(each, TellExpected)]


def heard(s: State, quorate: bool, now: int, ring: RingId = RING) -> None:
    recount.on_quorum_changed(s, QuorumChanged(ring, quorate), Instant(now))


def test_it_is_told_when_announcements_have_had_their_time_and_again_if_that_did_not_help() -> None:
    s = stuck()
    heard(s, True, 0)
    assert told(s, 0) == []
    heard(s, False, 100)
    assert told(s, 100) == []
    (due,) = recount.next_deadlines(s)
    assert due == 100 + recount.ARRIVES_MS
    assert [each.votes for each in told(s, due) if isinstance(each, TellExpected)] == [3]
    assert told(s, due + recount.ARRIVES_MS - 1) == []
    heard(s, False, due)  # a repeated event that changes nothing
    assert len(told(s, due + recount.ARRIVES_MS)) == 1
    assert told(s, 100 + recount.WATCHED_MS) == []
    assert not recount.next_deadlines(s)


def test_what_comes_by_itself_is_left_alone() -> None:
    s = stuck()
    heard(s, True, 0)
    heard(s, False, 100)
    told(s, 100)
    s.quorum.needed = 2
    assert told(s, 100 + recount.ARRIVES_MS) == []
    assert not recount.next_deadlines(s)


@pytest.mark.parametrize("how", ["lost with a node", "never had", "another ring since", "had again"])
def test_a_quorum_that_no_reload_has_cost_is_left_alone(how: str) -> None:
    s = stuck()
    match how:
        case "lost with a node":
            heard(s, True, 0, RingId(4, N1))
            heard(s, False, 100)
        case "never had":
            heard(s, False, 100)
        case "another ring since":
            heard(s, True, 0)
            heard(s, False, 100)
            s.group.ring = NEXT
        case "had again":
            heard(s, True, 0)
            heard(s, False, 100)
            heard(s, True, 200)
    assert told(s, 300) == []
    assert told(s, 300 + recount.ARRIVES_MS) == []
