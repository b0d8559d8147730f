"""The optimized `Group` queries that run at every step return the same results as straightforward implementations."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.membership.formation import Peer
from corolistener.core.membership.group import Group
from corolistener.core.model.config import ConfigId
from corolistener.core.model.reports import Inventory
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.messages import Hello, Stored
from corolistener.ids import Instant, NodeId

ME = NodeId(1)
LEASE_MS = 10


def group(*numbers: int) -> Group:
    nodes = tuple(map(NodeId, numbers))
    peers = {node: Peer(f"boot{node}", f"run{node}", ConfigId(1, "a")) for node in nodes}
    return Group(ME, ring_nodes=nodes, members=nodes, joined=True, peers=peers)


def test_the_files_are_those_of_now() -> None:
    made, new = group(1, 2, 3), ConfigId(2, "b")
    assert set(made.files.values()) == {ConfigId(1, "a")}
    made.record_stored_config(NodeId(2), Stored(new))
    assert made.files[NodeId(2)] == new
    made.record_inventory(NodeId(2), Inventory(complete=True))
    assert made.files[NodeId(2)] == new
    made.members = (NodeId(1), NodeId(3))
    assert set(made.files) == {1, 3}, "its daemon is not in the group"
    made.peers[NodeId(3)] = replace(made.peers[NodeId(3)], file=new)
    assert made.files == {1: ConfigId(1, "a"), 3: new}


@given(st.dictionaries(st.integers(1, 9), st.integers(0, 40), min_size=1), st.integers(0, 40))
def test_the_next_silence(seen: dict[int, int], last: int) -> None:
    """The next deadline is the first time after `last` at which a peer has been silent for a whole lease period.

    A node never declares itself absent.
    """
    made = group(*seen)
    made.seen = {NodeId(node): Instant(at) for node, at in seen.items()}
    found = [at for at in made.silence_deadlines(LEASE_MS, Instant(last)) if at > last]
    plain = [at + LEASE_MS for node, at in seen.items() if node != ME and at + LEASE_MS > last]
    assert min(found, default=None) == min(plain, default=None)


@given(st.dictionaries(st.integers(1, 9), st.integers(0, 40)), st.integers(0, 40))
def test_who_is_silent(seen: dict[int, int], now: int) -> None:
    made = group(1, *seen)
    made.seen = {NodeId(node): Instant(at) for node, at in seen.items()}
    plain = {node for node, at in seen.items() if node != ME and now >= at + LEASE_MS}
    assert set(made.overdue_nodes(Instant(now), 50, LEASE_MS, 70)) == plain
    assert made.overdue_nodes(Instant(now), 50, None, 70) == (), "a node without a lease declares no peer absent"


@pytest.mark.parametrize(("arrival", "due"), [(10, 2000), (2000, 2500), (4000, 4500)])
def test_no_hello_is_overdue_when_the_own_has_just_arrived(arrival: int, due: int) -> None:
    made = group(1, 2)
    made.open_state_exchange(0)
    made.record_hello(ME, Hello(made.ring, made.here, "boot", "run", Epoch(), ConfigId(), ConfigId(), ()), arrival)
    assert made.overdue_nodes(due - 1, 2000, None, 5000) == ()
    assert made.overdue_nodes(due, 2000, None, 5000) == (2,)
    assert made.hello_deadlines(2000) == [due]
