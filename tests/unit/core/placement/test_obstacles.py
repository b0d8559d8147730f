"""Tests for hypervisor restrictions: VMs that cannot migrate, starts that fail permanently, and VMs with saved memory."""

from dataclasses import replace

import pytest

from corolistener.core.model.config import Timing
from corolistener.core.model.reports import Report
from corolistener.core.model.rows import Maintenance, Placed, Rows
from corolistener.core.model.vm import Vm
from corolistener.core.operators import vm_requests
from corolistener.core.placement import inputs
from corolistener.core.placement.obstacles import Obstacle, Refusal
from corolistener.core.protocol.actions import Multicast, Note
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Granted, Refused, RequestForwarded
from corolistener.core.protocol.requests import MoveRequest, OperatorRequest, StartRequest
from corolistener.core.recovery import migration
from corolistener.core.recovery.planning import REPORT_LAG_MS
from corolistener.core.state import State
from corolistener.core.vms import failures as troubles
from corolistener.core.vms.instance import Instance, Operation
from corolistener.ids import NodeId, Ticket, VmName
from unit.core.recovery.test_migration import HERE, NOW, ROW, RUNNING, SOURCE, SUSPENDED, TARGET, A, has, line

HOME = replace(ROW, to=NodeId(0))
SNAPSHOTS = "it has 2 snapshots"


def asked(s: State, request: OperatorRequest) -> tuple[Rows, Granted | Refused]:
    """Submit an operator request, and return the resulting ledger change and the reply."""
    s.requests.queue.append((HERE, RequestForwarded(7, request, "root")))
    rows = vm_requests.serve_queued_requests(s, lambda change: None, NOW)
    if s.requests.held:
        rows = vm_requests.serve_queued_requests(s, lambda change: None, NOW + REPORT_LAG_MS)
    sent = [each.message for each in s.out.take_actions() if isinstance(each, Multicast)]
    (answer,) = [each for each in sent if isinstance(each, Granted | Refused)]
    return rows, answer


def drained(s: State) -> Placed | None:
    s.replica.ledger.apply_rows(Rows(maintenance=(Maintenance(SOURCE, True, "root"),)))
    return migration.begin_next_drain_moves(s, NOW).get(A.name)


def test_an_obstacle_to_a_migration_is_told_before_it_is_tried() -> None:
    s = line(HOME, source=has(Report(A, RUNNING, 4, immovable=SNAPSHOTS)))
    rows, answer = asked(s, MoveRequest(A.name, TARGET, live=True))
    assert isinstance(answer, Refused)
    assert (rows, answer.code) == (Rows(), "immovable")
    assert answer.why == f"a cannot be migrated: {SNAPSHOTS}; or `corolistener vm relocate a`, which restarts it"
    assert drained(s) is None
    assert s.out.take_actions() == [], "the report may be older than the drain"
    assert migration.begin_next_drain_moves(s, NOW + REPORT_LAG_MS) == {}
    assert migration.begin_next_drain_moves(s, NOW + REPORT_LAG_MS) == {}
    (note,) = [each for each in s.out.take_actions() if isinstance(each, Note)]
    assert (note.code, dict(note.fields)["why"]) == (NoteCode.VM_NOT_MOVED, f"it cannot be migrated: {SNAPSHOTS}")
    (planned,) = inputs.plan_for_loss_or_drain(s, [SOURCE], drained=True).owed
    assert planned.refusals == (Refusal(Obstacle.IMMOVABLE, 0, SNAPSHOTS),)
    assert inputs.plan_for_loss_or_drain(s, [SOURCE]).owed == (), "if its node is lost, it starts elsewhere"
    rows, _ = asked(s, MoveRequest(A.name, TARGET, live=False))
    assert rows.placed[0].to == TARGET


def test_a_vm_that_did_not_arrive_on_one_node_goes_to_another_next() -> None:
    s = line(replace(ROW, asked=True), source=has(Report(A, RUNNING, 4, stuck="no such cpu")))
    s.planning.in_transit_since[A.name] = type(NOW)(NOW - migration.IN_TRANSIT_MS)
    back = migration.conclude_moves(s, set(), NOW)[A.name]
    s.replica.ledger.apply_rows(Rows(placed=(back,)))
    s.planning.cancel_back_off(A.name)
    assert s.planning.failed_to == {A.name: {TARGET}}
    s.group.peers[SOURCE] = replace(s.group.peers[SOURCE], inventory=has(Report(A, RUNNING, 4)))
    moves = drained(s)
    assert moves is not None
    assert moves.to == HERE
    s.replica.ledger.apply_rows(Rows(maintenance=(Maintenance(HERE, False, "root"),)))
    moves = drained(s)
    assert moves is not None
    assert moves.to == TARGET, "if no other node can take it"


def test_a_vm_that_did_not_arrive_delays_no_other_vm() -> None:
    other = Vm(VmName("b"), 1024, 1)
    s = line(HOME, source=has(Report(A, RUNNING, 4), Report(other, RUNNING, 4)))
    s.replica.ledger.apply_rows(Rows(placed=(replace(HOME, vm=other),)))
    s.planning.failed_to[A.name] = {TARGET}
    assert drained(s) is None
    assert [*migration.begin_next_drain_moves(s, NOW)] == [other.name]


@pytest.mark.parametrize(("result", "failures"), [(Result.FAILED, 1), (Result.REFUSED, 3)])
def test_a_start_that_no_retry_can_help_is_given_up_at_once(result: Result, failures: int) -> None:
    instance = Instance(A)
    instance.begin_operation(Ticket(1), Operation.START, 4)
    instance.end_operation(Outcome(result, "no such machine type"), NOW, Timing())
    assert instance.failures.attempts == failures


def test_a_vm_whose_memory_is_saved_is_off_and_is_not_started_without_it() -> None:
    s = line(replace(HOME, node=HERE))
    instance = s.instances.vms[A.name] = Instance(A)
    s.instances.saved[A.name] = 3
    troubles.reconcile_failure_state(s, instance, s.replica.ledger.placements[A.name])
    assert not instance.ended, "that memory is older than the last start"
    s.instances.saved[A.name] = 4
    troubles.reconcile_failure_state(s, instance, s.replica.ledger.placements[A.name])
    assert instance.ended

    s = line(replace(HOME, on=False), source=has(saved=(A.name,)))
    for node in (NodeId(0), SOURCE, TARGET):
        rows, answer = asked(s, StartRequest(A.name, node))
        assert isinstance(answer, Refused)
        assert (rows, answer.code) == (Rows(), "saved")
        assert "`virsh start a` continues with it" in answer.why


@pytest.mark.parametrize(
    ("report", "told", "planned"),
    [
        (Report(A, RUNNING, 4), "", ()),
        (Report(A, SUSPENDED, 4, pause="user"), "its user has suspended it", ("its user has suspended it",)),
        (Report(A, SUSPENDED, 4, pause="busy"), "the hypervisor is busy with it", ()),
        (Report(A, RUNNING, 4, unmanaged="its metadata"), "is not protected", ("it is not protected, because its metadata",)),
    ],
)
def test_a_vm_that_must_stay_has_one_reason_everywhere(report: Report, told: str, planned: tuple[str, ...]) -> None:
    """Plans, move requests and drains agree on why a VM cannot move. Plans omit hypervisor jobs, because these finish soon."""
    s = line(HOME, source=has(report))
    xen = replace(s.config.vms.migration, moves_paused=False)
    s.config = replace(s.config, vms=replace(s.config.vms, migration=xen))
    found = [why.subject for each in inputs.plan_for_loss_or_drain(s, [SOURCE], drained=True).owed for why in each.refusals]
    assert [why.startswith(wanted) for why, wanted in zip(found, planned, strict=True)] == [True] * len(planned)
    _, answer = asked(s, MoveRequest(A.name, NodeId(0), live=True))
    assert (told in answer.why) if isinstance(answer, Refused) else not told
    assert (drained(s) is not None) is (not told)
