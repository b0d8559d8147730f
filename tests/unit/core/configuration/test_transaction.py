"""Tests the checks on a changed corosync.conf before it is offered, such as which nodes the change may remove."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from corolistener.core.configuration import change_requests
from corolistener.core.configuration.transaction import Cause, Request
from corolistener.core.machine import Core
from corolistener.core.membership.formation import Peer
from corolistener.core.model.config import Cluster, Config, ConfigId, NodeEntry, ProofKind
from corolistener.core.model.edits import Change, PushText, RemoveNode, RevertTo
from corolistener.core.model.rows import Known, Placed, Proven, Rows
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.state import State
from corolistener.ids import NodeId, Ticket, VmName

ME, OTHER, GONE = NodeId(1), NodeId(2), NodeId(3)
REMOVAL = RemoveNode(GONE)
T, OLD, NEW = Ticket(7), ConfigId(1, "old"), ConfigId(2, "new")
A = Placed(Vm(VmName("a"), 1024, 1), GONE, 1)
WITHOUT = Outcome(Result.DONE, cluster=Cluster(NEW, "VMmanager", (NodeEntry(ME), NodeEntry(OTHER))))


def rewriting(change: Change = REMOVAL) -> State:
    """Return a state in which node 3 is lost and may still run VM `a`, and an operator on node 2 requests `change`."""
    s = Core(Config(ME, "boot", "run-1", Cluster(OLD, "VMmanager", ()))).state
    s.group.ring_nodes = s.group.members = (ME, OTHER)
    s.group.peers = {node: Peer(f"boot-{node}", f"run-{node}", OLD) for node in (ME, OTHER)}
    s.in_force.nodes = (NodeEntry(ME), NodeEntry(OTHER), NodeEntry(GONE))
    known = tuple(Known(node, f"boot-{node}", 5000, 2000, 0) for node in (ME, OTHER, GONE))
    s.replica.ledger.apply_rows(Rows(placed=(A,), known=known))
    s.transaction.ticket, s.transaction.request = T, Request(Cause.PUSHED, change, OTHER, 1)
    return s


@pytest.mark.parametrize("change", [REMOVAL, PushText(b""), RevertTo(1)])
def test_a_node_that_may_run_vms_stays_whatever_leaves_it_out(change: Change) -> None:
    found = change_requests.validate_prepared_file(rewriting(change), T, WITHOUT)
    assert found.result is Result.FAILED
    assert found.why.startswith("node 3 may still run a, and nothing proves that it does not")


def _proven(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(proven=(Proven(GONE, "boot-3", ProofKind.OPERATOR),)))


def _shut_down(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(placed=(replace(A, on=False),)))


def _elsewhere(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(placed=(replace(A, node=OTHER),)))


def _our_own(s: State) -> None:
    s.transaction.request = Request(Cause.TAKEOVER, REMOVAL)


def _another_ticket(s: State) -> None:
    s.transaction.ticket = Ticket(8)


@pytest.mark.parametrize("change", [_proven, _elsewhere, _our_own, _another_ticket])
def test_and_else_it_may_go(change: Callable[[State], None]) -> None:
    s = rewriting()
    change(s)
    assert change_requests.validate_prepared_file(s, T, WITHOUT) is WITHOUT


def test_a_node_with_a_stopped_vm_needs_a_proof_too() -> None:
    s = rewriting()
    _shut_down(s)
    assert change_requests.validate_prepared_file(s, T, WITHOUT).why.startswith("node 3 may still run a,")


def test_what_failed_or_leaves_nobody_out_is_as_it_was() -> None:
    failed = Outcome(Result.FAILED, "no such node")
    assert change_requests.validate_prepared_file(rewriting(), T, failed) is failed
    cluster = WITHOUT.cluster
    assert cluster is not None
    all_there = replace(WITHOUT, cluster=replace(cluster, nodes=(*cluster.nodes, NodeEntry(GONE))))
    assert change_requests.validate_prepared_file(rewriting(), T, all_there) is all_there


def adding(*votes: int, device: int = 0) -> Outcome:
    """Return a nodelist with these votes. The first two nodes are present."""
    nodes = tuple(NodeEntry(NodeId(node), votes=each) for node, each in enumerate(votes, 1))
    return Outcome(Result.DONE, cluster=Cluster(NEW, "VMmanager", nodes, device=device))


@pytest.mark.parametrize(
    ("wanted", "two_node", "casts", "why"),
    [
        (adding(1, 1, 1), False, 0, ""),
        (adding(1, 1, 1, 1), False, 0, "2 of 4 votes"),
        (adding(1, 1, 2), False, 0, "2 of 4 votes"),
        (adding(2, 1, 1, 1), False, 0, ""),
        (adding(1, 1, 1, 1, device=1), False, 0, "2 of 5 votes"),
        (adding(1, 1, 1, 1, device=1), False, 1, ""),
        (adding(1, 1, 1, 1), True, 0, "2 of 4 votes"),
    ],
)
def test_a_file_that_would_cost_the_quorum_is_refused_before_it_is_written(
    wanted: Outcome, two_node: bool, casts: int, why: str
) -> None:
    s = rewriting()
    _proven(s)
    s.quorum.two_node, s.quorum.device = two_node, casts
    found = change_requests.validate_prepared_file(s, T, wanted)
    assert (found is wanted) is not bool(why)
    assert found is wanted or (found.result is Result.FAILED and found.why.startswith(f"{why} would be here then"))


@pytest.mark.parametrize(
    ("wanted", "two_node", "casts", "found"),
    [
        (adding(1, 1), False, 0, "2 2"),
        (adding(1, 1), True, 0, ""),
        (adding(1, 1, 1), False, 0, "2 2"),
        (adding(1, 1, 1), True, 0, "2 2"),
        (adding(2, 1, 1), False, 0, "3 3"),
        (adding(2, 2, 1), False, 0, ""),
        (adding(1, 1, 1, device=1), False, 1, "3 3"),
        (adding(2, 2, 1, device=1), False, 1, ""),
        (adding(2, 2, 1, device=1), False, 0, "4 4"),
        (adding(1), False, 0, ""),
    ],
)
def test_one_vote_to_spare_or_none(wanted: Outcome, two_node: bool, casts: int, found: str) -> None:
    s = rewriting()
    s.replica.ledger.apply_rows(Rows(dismissed=(GONE,), forgotten=(VmName("a"),)))
    s.quorum.two_node, s.quorum.device = two_node, casts
    assert wanted.cluster is not None
    if len(wanted.cluster.nodes) == 1:
        s.replica.ledger.apply_rows(Rows(dismissed=(OTHER,)))
    assert " ".join(value for _, value in change_requests.quorum_margin_fields(s, wanted.cluster)) == found


def test_one_of_two_nodes_may_change_the_file_alone() -> None:
    """With `two_node`, one node alone may change the file. Adding a third node ends this: the dead node must
    be replaced first."""
    s = rewriting()
    s.in_force.nodes, s.quorum.two_node, s.group.members, s.group.ring_nodes = (
        (NodeEntry(ME), NodeEntry(OTHER)),
        True,
        (ME,),
        (ME,),
    )
    del s.group.peers[OTHER]
    s.replica.ledger.apply_rows(Rows(dismissed=(GONE,), forgotten=(VmName("a"),)))
    assert change_requests.validate_prepared_file(s, T, WITHOUT) is WITHOUT
    found = change_requests.validate_prepared_file(s, T, adding(1, 1, 1))
    assert found.why.startswith("1 of 3 votes would be here then")


def test_a_rollback_does_not_remove_a_node_that_may_run_vms_either() -> None:
    s = rewriting()
    s.transaction.request = Request(Cause.ROLLED_BACK, RevertTo(1))
    assert change_requests.validate_prepared_file(s, T, WITHOUT).why.startswith("node 3 may still run a")


def test_what_the_cluster_itself_needs_is_not_refused_for_that() -> None:
    s = rewriting()
    _our_own(s)
    wanted = adding(1, 1, 1, 1)
    assert change_requests.validate_prepared_file(s, T, wanted) is wanted


def test_a_file_may_change_one_vote_but_not_two() -> None:
    s = rewriting()
    _proven(s)
    assert change_requests.validate_prepared_file(s, T, adding(2, 1, 1)).result is Result.DONE
    for votes in ((3, 1, 1), (2, 1, 0)):
        assert "changes 2 votes at once" in change_requests.validate_prepared_file(s, T, adding(*votes)).why
