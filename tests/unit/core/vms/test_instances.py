"""Instances of VMs: the table of targets, and the operations that lead to each target."""

from itertools import product
from typing import Any

import pytest

from corolistener.core.model.config import Timing
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import ObservedInstance, Outcome, Result
from corolistener.core.vms.instance import (
    PRESS_MS,
    Instance,
    Operation,
    Shutdown,
    Target,
)
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.inventory import build_inventory
from corolistener.core.vms.parts.failures import CAUSE_MS, CRASHES_MS, LOCKED_MOST, LOCKED_MS, STARTS_MOST, Failures
from corolistener.core.vms.parts.move import Move
from corolistener.core.vms.targets import desired_state
from corolistener.ids import Instant, NodeId, Ticket, VmName

ME, OTHER = NodeId(1), NodeId(2)
VM = Vm(VmName("a"), 1)
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED
HERE, ELSEWHERE, OFF, FROZEN = (
    Placed(VM, ME, 3),
    Placed(VM, OTHER, 3),
    Placed(VM, ME, 3, on=False),
    Placed(VM, ME, 3, frozen="x"),
)
T0, TIMING = Instant(1000), Timing()


def instance(state: VmState | None = None, generation: int = 0, **facts: Any) -> Instance:
    return Instance(VM, state, generation=generation, **facts)


@pytest.mark.parametrize(
    ("what", "placed", "may_run_vms", "held", "committed", "due", "wanted"),
    [
        # without a lease every instance is suspended, whatever the ledger contains
        (instance(RUNNING, 3), HERE, False, False, True, True, Target.SUSPEND),
        (instance(RUNNING, 3), None, False, True, False, False, Target.SUSPEND),
        # with a lease, running instances continue while the ledger is being opened
        (instance(RUNNING, 3), HERE, True, False, False, False, Target.KEEP),
        (instance(SUSPENDED, 3), HERE, True, False, False, False, Target.KEEP),
        # after losing its lease, the node runs no VM until the ledger is committed and the node is readmitted
        (instance(SUSPENDED, 3), HERE, True, True, True, True, Target.SUSPEND),
        (instance(RUNNING, 3), HERE, True, True, False, False, Target.SUSPEND),
        # an instance of the current generation is resumed; any other generation has outdated memory and is destroyed
        (instance(SUSPENDED, 3), HERE, True, False, True, False, Target.RUN),
        (instance(SUSPENDED, 2), HERE, True, False, True, False, Target.DESTROY),
        (instance(SUSPENDED, 0), HERE, True, False, True, False, Target.DESTROY),
        # exception: an instance that is being started has no generation label yet
        (instance(SUSPENDED, 0, ticket=Ticket(1), operation=Operation.START), HERE, True, False, True, False, Target.RUN),
        (instance(SUSPENDED, 0, ticket=Ticket(1), operation=Operation.RESUME), HERE, True, False, True, False, Target.DESTROY),
        (instance(RUNNING, 2), HERE, True, False, True, False, Target.DESTROY),
        (instance(RUNNING, 0), HERE, True, False, True, False, Target.RUN),
        # if the VM is placed elsewhere, the instance is suspended and then destroyed, even before the node is readmitted
        (instance(SUSPENDED, 3), ELSEWHERE, True, True, True, False, Target.DESTROY),
        (instance(SUSPENDED, 3), ELSEWHERE, True, False, True, False, Target.DESTROY),
        (instance(RUNNING, 3), ELSEWHERE, True, False, True, False, Target.SUSPEND),
        (instance(SUSPENDED, 3), ELSEWHERE, True, False, False, False, Target.KEEP),
        (instance(SUSPENDED, 3, rogue=True), ELSEWHERE, True, False, True, False, Target.SUSPEND),
        # a rogue instance has outdated memory, even if the VM is later placed on the same node
        (instance(SUSPENDED, 0, rogue=True), HERE, True, False, True, False, Target.DESTROY),
        (instance(SUSPENDED, 0, rogue=True), HERE, True, False, False, False, Target.SUSPEND),
        # a VM that is placed here but has no instance is started when its turn comes
        (instance(), HERE, True, False, True, True, Target.RUN),
        (instance(), HERE, True, False, True, False, Target.KEEP),
        (instance(ended=True), HERE, True, False, True, True, Target.KEEP),
        # in these cases the node must leave the instance unchanged
        (instance(RUNNING), None, True, False, True, True, Target.KEEP),
        (instance(SUSPENDED), None, True, False, True, True, Target.KEEP),
        (instance(), OFF, True, False, True, True, Target.KEEP),
        (instance(SUSPENDED, 3), FROZEN, True, False, True, True, Target.KEEP),
        (instance(SUSPENDED, 3), Placed(VM, OTHER, 3, to=ME), True, False, True, True, Target.KEEP),
    ],
)
def test_aim(
    what: Instance, placed: Placed | None, may_run_vms: bool, held: bool, committed: bool, due: bool, wanted: Target
) -> None:
    assert desired_state(what, placed, ME, may_run_vms, held, committed, due) is wanted


@pytest.mark.parametrize(
    ("what", "wanted", "operation"),
    [
        (instance(), Target.RUN, Operation.START),
        (instance(SUSPENDED, 3), Target.RUN, Operation.RESUME),
        (instance(RUNNING, 3), Target.RUN, None),
        (instance(RUNNING, 0), Target.RUN, Operation.MARK),
        (instance(RUNNING, 3), Target.SUSPEND, Operation.SUSPEND),
        (instance(SUSPENDED, 3), Target.SUSPEND, None),
        (instance(SUSPENDED, 3, doubt=True), Target.SUSPEND, Operation.SUSPEND),
        (instance(doubt=True), Target.SUSPEND, Operation.SUSPEND),
        (instance(), Target.SUSPEND, None),
        (instance(SUSPENDED, 3), Target.DESTROY, Operation.DESTROY),
        (instance(), Target.DESTROY, None),
        (instance(doubt=True), Target.DESTROY, Operation.DESTROY),
        (instance(RUNNING, 3), Target.KEEP, None),
    ],
)
def test_next(what: Instance, wanted: Target, operation: Operation | None) -> None:
    assert what.next_due_operation(wanted, 3, T0) is operation


def test_what_may_not_run_is_suspended_though_it_is_just_being_resumed() -> None:
    what = instance(SUSPENDED, 3)
    what.begin_operation(Ticket(1), Operation.RESUME, 3)
    assert not what.quiet
    assert what.next_due_operation(Target.RUN, 3, T0) is None
    assert what.next_due_operation(Target.SUSPEND, 3, T0) is Operation.SUSPEND
    what.begin_operation(Ticket(2), Operation.SUSPEND, 3)
    assert not what.quiet, "the resume may still take effect"
    assert what.next_due_operation(Target.SUSPEND, 3, T0) is None
    what.end_operation(Outcome(Result.DONE), T0, TIMING)
    assert what.quiet


@pytest.mark.parametrize(
    ("operation", "result"), list(product([Operation.START, Operation.RESUME], [Result.FAILED, Result.TIMED_OUT]))
)
def test_what_failed_may_have_worked(operation: Operation, result: Result) -> None:
    what = instance(None if operation is Operation.START else SUSPENDED, 3)
    what.begin_operation(Ticket(1), operation, 3)
    what.end_operation(Outcome(result), T0, TIMING)
    assert not what.quiet
    assert what.failing
    assert what.next_due_operation(Target.RUN, 3, T0) is None, "the retry waits for the back-off"
    assert what.next_due_operation(Target.RUN, 3, Instant(T0 + 60_000)) is operation
    assert what.next_due_operation(Target.SUSPEND, 3, T0) is Operation.SUSPEND


@pytest.mark.parametrize("label", [0, 3])
def test_a_failed_start_stays_counted_if_its_instance_was_reported(label: int) -> None:
    instances = Instances()
    what = instances.vms[VM.name] = instance()
    for attempt in range(1, STARTS_MOST + 1):
        now = Instant(attempt * 100_000)
        what.begin_operation(Ticket(attempt), Operation.START, 3)
        instances.on_instance_observed(ObservedInstance(VM, SUSPENDED, label, pause=Pause.CALL))
        what.end_operation(Outcome(Result.FAILED), now, TIMING)
        wanted = desired_state(what, HERE, ME, may_run_vms=True, unadmitted=False, committed=True, due=True)
        assert what.next_due_operation(wanted, 3, Instant(now + CAUSE_MS - 1)) is None
        assert what.next_due_operation(Target.SUSPEND, 3, now) is Operation.SUSPEND
        assert what.next_due_operation(Target.DESTROY, 3, what.failures.retry_at) is Operation.DESTROY
        instances.on_instance_stopped(VM.name, None, now, TIMING)
        what.time_out_wait_for_cause(Instant(now + CAUSE_MS), TIMING)
        assert (what.failures.attempts, what.failures.crashes) == (attempt, 0)


def test_a_start_gives_its_generation() -> None:
    what = instance()
    what.begin_operation(Ticket(1), Operation.START, 7)
    what.end_operation(Outcome(Result.DONE), T0, TIMING)
    assert (what.state, what.generation) == (SUSPENDED, 7)


def test_nothing_is_quiet_before_the_hypervisor_has_said_what_there_is() -> None:
    instances = Instances()
    assert not instances.quiet
    instances.on_instances_listed((), T0)
    assert instances.quiet
    instances.on_instance_observed(ObservedInstance(VM, RUNNING))
    assert not instances.quiet
    instances.on_instance_observed(ObservedInstance(VM, SUSPENDED))
    assert instances.quiet
    instances.on_hypervisor_lost()
    assert not instances.quiet
    assert build_inventory(instances, Ledger(), NodeId(1)).instances[0].state is None
    instances.on_instances_listed((), T0)
    assert instances.quiet
    assert build_inventory(instances, Ledger(), NodeId(1)).complete


def test_who_shuts_a_vm_down_means_it() -> None:
    instances = Instances()
    instances.on_instances_listed((), T0)
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 3))
    instances.on_instance_stopped(VM.name, True, T0, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == (VM.name,)
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 0))
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == ()


def test_a_user_may_shut_a_vm_down_while_it_moves_and_its_leaving_is_no_crash() -> None:
    for by_user in (True, False):
        instances = Instances()
        instances.on_instances_listed((), T0)
        instances.on_instance_observed(ObservedInstance(VM, RUNNING, 3))
        instances.vms[VM.name].begin_operation(Ticket(1), Operation.MIGRATE, 3)
        instances.on_instance_stopped(VM.name, by_user, T0, TIMING)
        assert build_inventory(instances, Ledger(), NodeId(1)).ended == (VM.name,) * by_user
        assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()


def test_who_was_asked_to_shut_down_did_not_do_so_by_its_users_will() -> None:
    instances = Instances()
    instances.on_instances_listed((), T0)
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 3))
    instances.vms[VM.name].shutdown = Shutdown(T0, T0)
    instances.on_instance_stopped(VM.name, True, T0, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == ()
    assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()
    instances.on_instance_stopped(VmName("unknown"), True, T0, TIMING)
    assert list(instances.vms) == [VM.name]


def test_what_is_known_to_be_gone_has_not_ended_once_more() -> None:
    """Regression: a late event about a destroyed instance arrived during the next start and was mistaken for
    a user shutdown."""
    instances = Instances()
    instances.on_instances_listed((), T0)
    instances.on_instance_observed(ObservedInstance(VM, SUSPENDED, 2))
    instances.vms[VM.name].begin_operation(Ticket(1), Operation.DESTROY, 3)
    instances.vms[VM.name].end_operation(Outcome(Result.DONE), T0, TIMING)
    instances.vms[VM.name].begin_operation(Ticket(2), Operation.START, 3)
    instances.on_instance_stopped(VM.name, True, T0, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == ()


def test_crashes_count_within_ten_minutes_and_each_waits_longer_but_the_first() -> None:
    what, times = instance(RUNNING, 3), [0, 1000, 2000, CRASHES_MS]
    seen = []
    for ms in times:
        what.count_crash(Instant(T0 + ms), TIMING)
        seen.append((what.failures.crashes, what.failures.retry_at - T0 - ms))
    assert seen == [(1, 0), (2, 1000), (3, 2000), (1, 0)]
    what.failures.exhausted = 3
    what.forget_failures()
    assert not what.failing


@pytest.mark.parametrize(
    ("outcome", "state", "stuck", "doubt", "tried"),
    [
        (Outcome(Result.DONE), None, "", False, (3, OTHER)),
        (Outcome(Result.FAILED, "refused"), RUNNING, "refused", False, (3, OTHER)),
        (Outcome(Result.TIMED_OUT), RUNNING, "timed-out", True, (3, OTHER)),
        (Outcome(Result.SUPERSEDED), RUNNING, "", False, None),
    ],
)
def test_a_migration_ends(outcome: Outcome, state: VmState | None, stuck: str, doubt: bool, tried: object) -> None:
    what = instance(RUNNING, 3)
    what.begin_operation(Ticket(1), Operation.MIGRATE, 3)
    what.move.tried = (3, OTHER)
    assert what.may_run_by_operation
    what.end_operation(outcome, T0, TIMING)
    assert (what.state, what.move.stuck, what.doubt, what.move.tried) == (state, stuck, doubt, tried)
    assert what.failures.attempts == 0


def test_the_power_button_is_pressed_again() -> None:
    what = instance(RUNNING, 3)
    assert what.next_due_operation(Target.END, 3, T0) is Operation.SHUT_DOWN
    what.shutdown = Shutdown(T0, T0)
    assert what.next_due_operation(Target.END, 3, Instant(T0 + PRESS_MS - 1)) is None
    assert what.next_due_operation(Target.END, 3, Instant(T0 + PRESS_MS)) is Operation.SHUT_DOWN
    assert instance(SUSPENDED, 3).next_due_operation(Target.END, 3, T0) is Operation.RESUME
    assert instance(RUNNING, 3, rogue=True).next_due_operation(Target.END, 3, T0) is Operation.DESTROY
    assert instance().next_due_operation(Target.END, 3, T0) is None


MOVING, COLD, COMING = Placed(VM, ME, 3, OTHER), Placed(VM, ME, 3, OTHER, live=False), Placed(VM, OTHER, 3, ME)


@pytest.mark.parametrize(
    ("what", "placed", "other", "wanted"),
    [
        (instance(RUNNING, 3), MOVING, None, Target.MOVE),
        (instance(RUNNING, 3, move=Move(tried=(3, OTHER))), MOVING, None, Target.KEEP),
        (instance(RUNNING, 3, move=Move(tried=(2, OTHER))), MOVING, None, Target.MOVE),
        (instance(SUSPENDED, 3), MOVING, Report(VM, RUNNING, 3), Target.DESTROY),
        (instance(SUSPENDED, 3, move=Move(tried=(3, OTHER))), MOVING, Report(VM, SUSPENDED, 3), Target.KEEP),
        (instance(RUNNING, 3), COLD, None, Target.END),
        (instance(SUSPENDED, 3), COMING, Report(VM, RUNNING, 3), Target.KEEP),
        (instance(SUSPENDED, 3), COMING, Report(VM, SUSPENDED, 3, stuck="refused"), Target.DESTROY),
        (instance(RUNNING, 3), COMING, Report(VM, SUSPENDED, 3, stuck="refused"), Target.KEEP),
        (instance(), COMING, None, Target.KEEP),
        (instance(RUNNING, 3, rogue=True), MOVING, None, Target.SUSPEND),
        (instance(RUNNING, 3, rogue=True), COMING, None, Target.SUSPEND),
        (instance(SUSPENDED, 3, failures=Failures(exhausted=3)), HERE, None, Target.DESTROY),
        (instance(failures=Failures(exhausted=3)), HERE, None, Target.KEEP),
    ],
)
def test_the_aim_of_what_moves_or_is_to_end(what: Instance, placed: Placed, other: Report | None, wanted: Target) -> None:
    assert desired_state(what, placed, ME, may_run_vms=True, unadmitted=False, committed=True, due=True, other=other) is wanted


def test_a_former_process_may_have_asked_what_is_there_to_shut_down() -> None:
    for by_user, ended in (False, ()), (True, (VM.name,)):
        instances = Instances()
        instances.on_instances_listed((ObservedInstance(VM, RUNNING, 3, ending=True),), T0)
        instances.on_instance_stopped(VM.name, by_user, Instant(T0 + 1), TIMING)
        assert build_inventory(instances, Ledger(), NodeId(1)).ended == ended
        assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()


def counted_after(it: Instance, result: Result) -> int:
    """Let one start fail, and return the number of failures that count toward giving the VM up."""
    it.begin_operation(Ticket(1), Operation.START, 3)
    it.end_operation(Outcome(result, "why"), T0, TIMING)
    return it.failures.attempts - it.failures.locked


def test_a_locked_image_is_tried_often_and_counts_only_when_it_lasts() -> None:
    it = instance()
    for _ in range(LOCKED_MOST):
        assert counted_after(it, Result.LATER) == 0
        assert T0 < it.failures.retry_at <= T0 + LOCKED_MS
    assert [counted_after(it, Result.LATER) for _ in range(STARTS_MOST)] == [1, 2, 3]


@pytest.mark.parametrize(("result", "counted"), [(Result.FAILED, 1), (Result.REFUSED, STARTS_MOST)])
def test_other_failures_count_as_usual_after_a_locked_image(result: Result, counted: int) -> None:
    it = instance()
    for _ in range(5):
        counted_after(it, Result.LATER)
    assert counted_after(it, result) == counted
