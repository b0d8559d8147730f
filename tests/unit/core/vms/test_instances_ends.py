"""Each termination of an instance is attributed to exactly one cause, regardless of event order (safety rule 14)."""

import pytest

from corolistener.core.model.config import Timing
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import ObservedInstance, Outcome, Result
from corolistener.core.vms.instance import Instance, Operation, Shutdown, Target
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.inventory import build_inventory
from corolistener.core.vms.parts.failures import CAUSE_MS
from corolistener.core.vms.targets import desired_state
from corolistener.ids import Instant, NodeId, Ticket, VmName

ME = NodeId(1)
VM = Vm(VmName("a"), 1)
T0, TIMING = Instant(1000), Timing()
LATER = Instant(T0 + CAUSE_MS)
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED


def made(state: VmState = RUNNING) -> tuple[Instances, Instance]:
    instances = Instances()
    instances.on_instances_listed((), T0)
    instances.on_instance_observed(ObservedInstance(VM, state, 3))
    return instances, instances.vms[VM.name]


def vanish(instances: Instances, how: str) -> None:
    instances.on_instance_stopped(VM.name, None, T0, TIMING) if how == "look" else instances.on_instances_listed((), T0)


def wanted(instance: Instance) -> Target:
    return desired_state(instance, Placed(VM, ME, 3), ME, True, False, True, True)


@pytest.mark.parametrize("how", ["look", "list"])
def test_nothing_is_decided_before_the_cause_is_known(how: str) -> None:
    instances, instance = made()
    vanish(instances, how)
    assert wanted(instance) is Target.KEEP
    instance.time_out_wait_for_cause(Instant(LATER - 1), TIMING)
    assert instance.failures.awaits_cause
    assert not instance.idle
    assert [each.state for each in build_inventory(instances, Ledger(), NodeId(1)).instances] == [None], (
        "the others are told that it is in doubt"
    )
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == ()
    assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()


@pytest.mark.parametrize("how", ["look", "list"])
def test_the_cause_follows(how: str) -> None:
    instances, instance = made()
    vanish(instances, how)
    instances.on_instance_stopped(VM.name, True, T0, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == (VM.name,)
    assert not instance.failures.crashes
    instances, instance = made()
    vanish(instances, how)
    instances.on_instance_stopped(VM.name, False, T0, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == ()
    assert instance.failures.crashes == 1
    assert wanted(instance) is Target.RUN
    assert not instance.failures.awaits_cause, "a termination is counted only once"


def test_without_a_cause_it_is_a_crash_and_that_is_taken_back_until_it_is_started_again() -> None:
    instances, instance = made()
    vanish(instances, "look")
    instance.time_out_wait_for_cause(LATER, TIMING)
    assert not instance.failures.awaits_cause
    assert (instance.failures.crashes, wanted(instance)) == (1, Target.RUN)
    instances.on_instance_stopped(VM.name, True, LATER, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == (VM.name,)
    assert not instance.failing
    instances, instance = made()
    vanish(instances, "look")
    instance.time_out_wait_for_cause(LATER, TIMING)
    assert not instance.failures.awaits_cause
    instance.begin_operation(Ticket(1), Operation.START, 3)
    instances.on_instance_stopped(VM.name, True, LATER, TIMING)
    assert build_inventory(instances, Ledger(), NodeId(1)).ended == (), "the event may refer to the next instance"


def test_late_news_of_the_former_one_is_no_end_of_one_whose_start_is_in_doubt() -> None:
    """A late shutdown event for the previous instance must not be attributed to the instance that is being started.

    Otherwise the ledger would record that the user had shut the VM down, and no node would run the VM.
    """
    instances, instance = made()
    instance.begin_operation(Ticket(1), Operation.DESTROY, 3)
    instance.end_operation(Outcome(Result.DONE), T0, TIMING)
    instance.begin_operation(Ticket(2), Operation.START, 4)
    instance.begin_operation(Ticket(3), Operation.SUSPEND, 4)
    assert instance.doubt
    instances.on_instance_stopped(VM.name, True, T0, TIMING)
    assert build_inventory(instances, Ledger(), ME).ended == ()


def test_a_suspended_one_that_is_gone_has_not_crashed() -> None:
    instances, instance = made(SUSPENDED)
    vanish(instances, "list")
    instance.time_out_wait_for_cause(LATER, TIMING)
    assert not instance.failures.awaits_cause
    assert (instance.failures.crashes, wanted(instance)) == (0, Target.RUN)


def test_what_this_node_has_ended_needs_no_cause() -> None:
    instances, instance = made()
    instance.shutdown = Shutdown(T0)
    vanish(instances, "look")
    assert instance.failures.stopped_at is None
    instances, instance = made()
    instance.begin_operation(Ticket(1), Operation.DESTROY, 3)
    vanish(instances, "list")
    assert instance.failures.stopped_at is None


def test_a_migration_that_leaves_is_no_crash() -> None:
    instances, instance = made()
    instance.move.tried = (3, NodeId(2))
    instance.begin_operation(Ticket(1), Operation.MIGRATE, 3)
    vanish(instances, "look")
    assert instance.failures.stopped_at == T0, "the user may have stopped the VM in the meantime"
    instance.end_operation(Outcome(Result.DONE), T0, TIMING)
    assert instance.failures.stopped_at is None
    assert not instance.failures.crashes


def test_what_runs_again_has_not_ended() -> None:
    instances, instance = made()
    vanish(instances, "look")
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 0))
    assert instance.failures.stopped_at is None
    assert not instance.failures.awaits_cause
    assert not instance.failures.crashes
