"""Tests fence agent results for a node that is still in the ring, and what a node resends after messages were lost."""

from dataclasses import replace

import pytest

from corolistener.core.fencing import agents, schedule
from corolistener.core.fencing.evidence import Attempt
from corolistener.core.ledger import adoption_marks, replication
from corolistener.core.model.config import CloudAddress, ProofKind
from corolistener.core.model.reports import Inventory
from corolistener.core.model.rows import EMPTY, Known, Panic, Proven, Rows, Version
from corolistener.core.model.vm import Capacity
from corolistener.core.operators import vm_requests
from corolistener.core.placement.inputs import plan_for_loss_or_drain
from corolistener.core.protocol.actions import CancelFence, DropAddress, KillService, Multicast, ReleaseLock, SuspendVm
from corolistener.core.protocol.events import Outcome, Result, SendingLost
from corolistener.core.protocol.messages import Hello, Refused, RequestForwarded, Term
from corolistener.core.protocol.requests import FenceRequest
from corolistener.core.vms.instance import Instance
from corolistener.ids import Instant, Ticket
from unit.core.test_invariants import GONE, ME, NOW, OTHER, ROW, acting_master

AGENT_MS = 5000


def test_an_agent_is_believed_when_corosync_has_lost_the_node_too() -> None:
    s = acting_master().state
    attempt = s.fencing.attempts[GONE] = Attempt("boot-3", done_at=NOW)
    s.group.ring_nodes = (ME, OTHER, GONE)
    agents._accept_success_or_retry(s, GONE, attempt, Instant(NOW + AGENT_MS - 1))
    assert attempt.done_at == NOW
    agents._accept_success_or_retry(s, GONE, attempt, Instant(NOW + AGENT_MS))
    assert (attempt.done_at, attempt.failures, s.fencing.evidence) == (None, 1, {})
    attempt.done_at, s.group.ring_nodes = NOW, (ME, OTHER)
    agents._accept_success_or_retry(s, GONE, attempt, Instant(NOW + 1))
    assert list(s.fencing.evidence[GONE]) == [ProofKind.AGENT]
    assert s.fencing.attempts == {}


def test_an_agents_success_ends_when_the_node_returns_during_a_panic() -> None:
    s = acting_master().state
    s.replica.ledger.apply_rows(Rows(panic=Panic("smoke")))
    s.fencing.attempts[OTHER] = Attempt("boot-2", done_at=NOW)
    s.fencing.attempts[GONE] = Attempt("boot-3", done_at=NOW)
    agents.reconcile_fence_agents(s, NOW)
    assert [node for node, each in s.fencing.attempts.items() if each.done_at is not None] == [GONE]


def test_no_proof_is_proposed_about_a_node_whose_daemon_has_just_joined() -> None:
    s = acting_master().state
    s.replica.ledger.apply_rows(Rows(known=(Known(GONE, "boot-3", 5000, 2000),)))
    s.fencing.request_fence(GONE)
    s.fencing.gone[GONE] = NOW
    s.fencing.record_evidence(Proven(GONE, "boot-3", ProofKind.AGENT))
    assert [each.node for each in schedule.collect_new_proofs(s, NOW)] == [GONE]
    s.group.ring_nodes = s.group.members = (ME, OTHER, GONE)
    assert schedule.collect_new_proofs(s, NOW) == ()


@pytest.mark.parametrize(
    ("result", "done", "failures"), [(Result.DONE, True, 0), (Result.SUPERSEDED, False, 0), (Result.FAILED, False, 1)]
)
def test_an_agent_ends(result: Result, done: bool, failures: int) -> None:
    s = acting_master().state
    attempt = s.fencing.attempts[GONE] = Attempt("boot-3", Ticket(7))
    assert agents.on_fence_finished(s, Ticket(7), Outcome(result), NOW)
    assert (attempt.ticket, attempt.done_at is not None, attempt.failures) == (None, done, failures)
    assert not agents.on_fence_finished(s, Ticket(7), Outcome(result), NOW)


def test_success_about_a_node_that_is_back_proves_nothing() -> None:
    s = acting_master().state
    attempt = s.fencing.attempts[OTHER] = Attempt("boot-2", Ticket(7))
    agents.on_fence_finished(s, Ticket(7), Outcome(Result.DONE), NOW)
    assert (attempt.done_at, attempt.failures) == (None, 1)


def test_where_no_agent_is_accepted_none_is_tried() -> None:
    core = acting_master(replace(ROW, node=GONE))
    s = core.state
    s.replica.ledger.apply_rows(Rows(known=(Known(GONE, "boot-3", 5130, 2000),)))
    s.config = replace(s.config, vms=replace(s.config.vms, proofs=()))
    agents.fence_lost_nodes(s, NOW)
    assert s.fencing.attempts == {}


def test_a_ring_that_took_nothing_makes_this_node_say_hello_again() -> None:
    core = acting_master()
    s = core.state
    s.replica.proposing, s.adopt_until = True, NOW
    said = core.step(SendingLost(), NOW)
    assert not s.replica.proposing
    assert [each for each in said if isinstance(each, Multicast) and isinstance(each.message, Hello)]


def test_a_broken_node_lets_go_of_everything_and_decides_nothing_more() -> None:
    core = acting_master(ROW)
    core.state.config = replace(core.state.config, cloud=CloudAddress("192.0.2.10", 32, "vmbr0"))
    core.state.instances.vms[ROW.vm.name] = Instance(ROW.vm)
    kinds = [type(each) for each in core.enter_broken_mode()]
    assert kinds == [DropAddress, ReleaseLock, ReleaseLock, KillService, SuspendVm]
    assert core.next_deadline() is None
    assert core.step(SendingLost(), NOW) == []


def test_what_if_a_node_were_lost() -> None:
    core = acting_master(ROW)
    s = core.state
    free = Inventory(complete=True)
    s.group.peers[OTHER] = replace(s.group.peers[OTHER], capacity=Capacity(OTHER, 4096, 4), inventory=free)
    planned = plan_for_loss_or_drain(s, [ME])
    assert [(each.vm.name, each.node) for each in planned.placements] == [(ROW.vm.name, OTHER)]
    assert plan_for_loss_or_drain(s, [GONE]).placements == ()
    assert plan_for_loss_or_drain(s, [ME, OTHER]).owed[0].vm == ROW.vm


def test_what_is_owed_is_shown_with_its_proof() -> None:
    core = acting_master(replace(ROW, node=GONE))
    assert [(debt["node"], debt["vms"], debt["proof"]) for debt in core.status(NOW)["owed"]] == [(GONE, 1, None)]
    core.state.replica.ledger.apply_rows(Rows(proven=(Proven(GONE, "boot-3", ProofKind.AGENT),)))
    assert [(debt["node"], debt["vms"], debt["proof"]) for debt in core.status(NOW)["owed"]] == [(GONE, 1, "agent")]


def test_a_fence_is_ordered_of_a_node_that_was_of_the_quorum_once() -> None:
    s = acting_master().state
    s.config = replace(s.config, vms=replace(s.config.vms, agents=(GONE,)))
    s.requests.queue.append((ME, RequestForwarded(4, FenceRequest(GONE))))
    assert vm_requests.serve_queued_requests(s, lambda change: None, Instant(0)) == EMPTY
    (said,) = s.out.take_actions()
    assert isinstance(said, Multicast)
    assert isinstance(said.message, Refused)
    assert (said.message.request, said.message.code) == (4, "unknown-node")


def test_a_term_that_goes_on_from_what_is_not_here_is_answered_by_a_hello() -> None:
    s = acting_master().state
    s.replica.close()
    replication.on_term_delivered(s, OTHER, Term(s.group.epoch, Version(4, 0, 9, "run-9"), "run-2", EMPTY, whole=False))
    assert s.out.hello
    assert not s.replica.open


def test_an_agent_is_told_once_to_give_up_a_node_that_is_back() -> None:
    s = acting_master().state
    s.quorum.expected = 3
    s.quorum.votes = dict.fromkeys((ME, OTHER, GONE), 1)
    s.fencing.attempts = {OTHER: Attempt("boot-2", Ticket(7)), GONE: Attempt("boot-3", Ticket(8))}
    agents.cancel_needless_agents(s, NOW)
    assert [each for each in s.out.take_actions() if isinstance(each, CancelFence)] == [CancelFence(Ticket(1), OTHER)]
    agents.cancel_needless_agents(s, NOW)
    assert s.out.take_actions() == []


@pytest.mark.parametrize(("terms", "changes", "stored"), [(0, 0, False), (0, 1, True), (1, 0, False), (1, 9, False)])
def test_only_the_term_of_an_adoption_shows_that_its_row_is_stored(terms: int, changes: int, stored: bool) -> None:
    """A later term on the lost node's disk may have been opened without the row, by a majority that never committed it."""
    s = acting_master().state
    at = s.replica.version
    s.replica.ledger.apply_rows(Rows(placed=(adoption_marks.with_adoption_mark(s, replace(ROW, node=GONE, generation=1)),)))
    s.replica.heard[GONE] = replace(at, term=at.term + terms, index=at.index + changes)
    assert bool(adoption_marks.unstored_rows(s, GONE)) is not stored
