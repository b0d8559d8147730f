"""Which members are witnesses of committed changes: core/membership/stale_replicas, core/ledger/witnesses."""

from dataclasses import replace

import pytest

from corolistener.core.ledger import replication, witnesses
from corolistener.core.membership.formation import Peer, form_view
from corolistener.core.membership.stale_replicas import find_foreign_ledgers, find_untrusted_ledgers
from corolistener.core.model.config import ConfigId
from corolistener.core.model.rows import Known, Version
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.messages import Hello
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller

N1, N2, N3 = map(NodeId, (1, 2, 3))
OLD, NEW, NOTHING = Version(8, 0, 3, "run"), Version(8, 0, 9, "run"), Version()
RING = RingId(12, N1)


def hello(ledger: Version, *heard: tuple[Version, NodeId], doubted: bool = False) -> Hello:
    told = tuple((version, (node,)) for version, node in heard)
    return Hello(
        RING, (N1, N2, N3), "boot", "run", Epoch(), ConfigId(1), ConfigId(1), (), ledger=ledger, heard=told, doubted=doubted
    )


@pytest.mark.parametrize(
    ("hellos", "nodes"),
    [
        ({N1: hello(NEW), N2: hello(NEW)}, set()),
        ({N1: hello(NEW), N2: hello(OLD)}, set()),
        ({N1: hello(OLD), N2: hello(OLD, (NEW, N1))}, {N1}),
        ({N1: hello(OLD), N2: hello(NEW, (OLD, N1))}, set()),
        ({N1: hello(NEW), N2: hello(OLD, (NEW, N1))}, set()),
        ({N1: hello(OLD), N2: hello(OLD, (NEW, N3))}, set()),
        ({N1: hello(NOTHING), N2: hello(OLD, (NEW, N1))}, set()),
        ({N1: hello(NEW, doubted=True), N2: hello(OLD)}, {N1}),
        ({N1: hello(OLD, (NEW, N2)), N2: hello(OLD, (NEW, N1))}, {N1, N2}),
    ],
)
def test_who_is_doubted(hellos: dict[NodeId, Hello], nodes: set[NodeId]) -> None:
    """A node without a ledger is not a witness anyway, so it is not reported as outdated."""
    assert set(find_untrusted_ledgers(hellos)) == nodes
    assert {node for node, peer in form_view(hellos, RING).peers.items() if peer.doubt} == nodes


@pytest.mark.parametrize(
    ("owners", "aliens"),
    [
        (("a", "a", "a"), ()),
        (("a", "", ""), ()),
        (("", "", ""), ()),
        (("a", "a", "b"), (N3,)),
        (("b", "a", "a"), (N1,)),
        (("a", "b", ""), (N1, N2)),
        (("a", "b", "c"), (N1, N2, N3)),
    ],
)
def test_who_is_a_stranger(owners: tuple[str, ...], aliens: tuple[NodeId, ...]) -> None:
    """A ledger from another cluster is never a witness, even if it is newer. If two cluster ids are tied, neither counts."""
    nodes = (N1, N2, N3)
    assert tuple(find_foreign_ledgers(dict(zip(nodes, owners, strict=True)), owned=True)) == aliens
    hellos = {node: replace(hello(NEW), owner=owner, owned=bool(owner)) for node, owner in zip(nodes, owners, strict=True)}
    assert tuple(sorted(find_untrusted_ledgers(hellos))) == aliens


def test_nobody_is_a_stranger_before_a_ledger_has_had_a_change() -> None:
    """A different cluster id disqualifies a ledger only after the first ledger change.

    Before that, different ids are normal: a first term that reached only a few nodes may be lost and opened again.
    """
    owners = {N1: "a", N2: "b", N3: "b"}
    assert find_foreign_ledgers(owners, owned=False) == {}
    assert find_foreign_ledgers(owners, owned=True) == {N1: "a"}


def test_what_a_stranger_remembers_of_the_others_says_nothing() -> None:
    hellos = {N1: hello(OLD), N2: hello(OLD), N3: hello(NEW, (NEW, N1), (NEW, N2))}
    owners = {N1: "a", N2: "a", N3: "b"}
    assert set(
        find_untrusted_ledgers({node: replace(each, owner=owners[node], owned=True) for node, each in hellos.items()})
    ) == {N3}


def test_an_operators_order_makes_no_stranger_a_witness() -> None:
    s = state((OLD, ""), (NEW, ""))
    s.replica.trusted = True
    s.group.peers = {node: replace(peer, owner=f"of {node}", owned=True) for node, peer in s.group.peers.items()}
    assert "are of several clusters" in witnesses.why_ledger_must_stay_closed(
        s, replication.can_commit, replication.intersects_every_quorum
    )
    s.group.peers[N2] = replace(s.group.peers[N2], owner="")
    assert witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == ""


def state(*versions: tuple[Version, str], nodes: int = 3) -> State:
    """Return the state of a cluster with one vote per node. `versions` has each present node's (ledger version, `doubt`)."""
    teller = Teller()
    teller.play([f"nodes {nodes}", "boot", "settle"])
    s = teller.w.daemons[N1].pump.core.state
    peer = s.group.peers[N1]
    s.group.peers = {NodeId(n): replace(peer, ledger=version, doubt=doubt) for n, (version, doubt) in enumerate(versions, 1)}
    assert s.group.present == tuple(s.group.peers)
    return s


@pytest.mark.parametrize(
    ("versions", "opens"),
    [
        ([(NEW, ""), (OLD, "")], True),
        ([(NEW, ""), (NOTHING, "")], False),
        ([(NEW, "restored"), (OLD, "")], False),
        ([(NEW, "restored"), (OLD, ""), (OLD, "")], True),
        ([(NOTHING, ""), (NOTHING, "")], True),
        ([(NEW, "restored"), (NOTHING, ""), (NOTHING, "")], False),
        ([(NEW, "restored"), (OLD, "restored"), (OLD, "restored")], False),
    ],
)
def test_a_doubted_node_is_as_one_that_remembers_nothing(versions: list[tuple[Version, str]], opens: bool) -> None:
    s = state(*versions)
    assert (
        witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == ""
    ) == opens
    s.replica.trusted = True
    assert witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == "", (
        "an operator can force the ledger to open"
    )
    assert max(witnesses.member_versions(s).values()) == max(version for version, _ in versions)


def test_what_is_heard_is_told_by_version() -> None:
    s = state((NEW, ""))
    s.replica.heard = {N3: OLD, N2: NEW, N1: OLD}
    assert witnesses.heard_versions(s) == ((OLD, (N1, N3)), (NEW, (N2,)))


def test_peers_of_an_older_program_doubt_nobody() -> None:
    assert Peer("boot", "run", ConfigId()).doubt == ""


def test_a_node_that_the_newest_ledger_does_not_know_is_new_and_a_witness() -> None:
    """A new node counts as a witness. Otherwise no cluster could grow from one node to two."""
    s = state((NEW, ""), (NOTHING, ""))
    del s.replica.ledger.known[N2]
    assert witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == ""
    s.group.peers[N2] = replace(s.group.peers[N2], doubt="restored")
    assert "n2 do not count" in witnesses.why_ledger_must_stay_closed(
        s, replication.can_commit, replication.intersects_every_quorum
    )


@pytest.mark.parametrize(
    ("versions", "opens"),
    [
        ([(NEW, ""), (NOTHING, "")], True),
        ([(NEW, ""), (OLD, "restored")], True),
        ([(NEW, "restored"), (NOTHING, "")], False),
        ([(NOTHING, ""), (NOTHING, "")], True),
        ([(NEW, "")], False),
        ([(NOTHING, "")], False),
    ],
)
def test_one_of_two_disks_that_forgot_nothing_is_enough_where_both_nodes_are_here(
    versions: list[tuple[Version, str]], opens: bool
) -> None:
    """In a two-node cluster every commit is on both disks, so one intact ledger is enough. Both nodes must still be present."""
    s = state(*versions, nodes=2)
    s.replica.ledger.known = {node: Known(node, "boot", 5000, 2000) for node in (N1, N2)}
    assert (
        witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == ""
    ) == opens


FIRST = Version(8, 0, 0, "run")


def test_a_first_term_that_reached_few_disks_needs_no_majority_where_every_node_is_here() -> None:
    """If all nodes are present and the ledger was never modified, it opens even though only one node stored the first term.

    If the ledger was modified or a node is absent, newer data may exist, so a majority of witnesses is required.
    """
    versions = ((FIRST, ""), *[(NOTHING, "")] * 4)
    s = state(*versions, nodes=5)
    s.replica.ledger.placements.clear()
    s.replica.ledger.known = {NodeId(node): Known(NodeId(node), "boot", 5000, 2000) for node in range(1, 6)}
    assert witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum) == ""
    s.group.peers[N3] = replace(s.group.peers[N3], owned=True)
    assert "(n1) are no majority" in witnesses.why_ledger_must_stay_closed(
        s, replication.can_commit, replication.intersects_every_quorum
    )
    s.group.peers[N3] = replace(s.group.peers[N3], owned=False)
    del s.group.peers[NodeId(5)]
    assert "(n1) are no majority" in witnesses.why_ledger_must_stay_closed(
        s, replication.can_commit, replication.intersects_every_quorum
    )


@pytest.mark.parametrize(
    ("view", "seq", "nodes"),
    [((N1, N2), RING.seq, set()), ((), RING.seq, {N1}), ((N1, N2), RING.seq - 4, {N1}), ((N1, N2), 400, {N1})],
    ids=["overtaken", "restarted", "reverted with its memory", "reverted, and ring numbers have restarted"],
)
def test_a_hello_that_a_heartbeat_overtook_is_no_rollback(view: tuple[NodeId, ...], seq: int, nodes: set[NodeId]) -> None:
    newer = replace(NEW, seq=seq)
    assert set(find_untrusted_ledgers({N1: replace(hello(OLD), view=view), N2: hello(newer, (newer, N1))})) == nodes
