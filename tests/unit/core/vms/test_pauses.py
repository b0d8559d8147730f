"""The cause of a pause determines what happens to the VM (safety rule 11)."""

from dataclasses import replace

import msgspec
import pytest

from corolistener.core.model import reports
from corolistener.core.model.config import Timing
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Ledger
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import ObservedInstance, Outcome, Result
from corolistener.core.vms.instance import Instance, Operation, Target
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.inventory import build_inventory
from corolistener.core.vms.parts.pause import HOLD_MS
from corolistener.core.vms.pauses import TROUBLES, YOUNG_MS, reset_if_recovered
from corolistener.ids import Instant, NodeId, Ticket, VmName
from corolistener.wire import ring

VM = Vm(VmName("a"), 1)
TIMING = Timing()
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED
T0 = Instant(1000 + YOUNG_MS)


def made(state: VmState = RUNNING) -> tuple[Instances, Instance]:
    instances = Instances()
    instances.on_instances_listed(
        (ObservedInstance(VM, state, 3, pause=Pause.CALL if state is SUSPENDED else Pause.OTHER),), Instant(1000)
    )
    return instances, instances.vms[VM.name]


def paused(instances: Instances, pause: Pause = Pause.CALL, steady: bool = True, now: int = T0) -> None:
    instances.on_instance_observed(
        ObservedInstance(VM, SUSPENDED, 3, pause=pause), steady=steady, now=Instant(now), timing=TIMING
    )


def runs(instances: Instances, pause: Pause = Pause.OTHER, now: int = T0) -> None:
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 3, pause=pause), steady=True, now=Instant(now), timing=TIMING)


def done(instance: Instance, operation: Operation, now: int = T0) -> None:
    instance.begin_operation(Ticket(1), operation, 3)
    instance.end_operation(Outcome(Result.DONE), Instant(now), TIMING)


def step(instance: Instance, aim: Target = Target.RUN, now: int = T0) -> Operation | None:
    return instance.next_due_operation(aim, 3, Instant(now))


# -- who paused the VM


def test_its_users_pause_is_kept_labelled_and_told() -> None:
    instances, instance = made()
    paused(instances)
    assert build_inventory(instances, Ledger(), NodeId(1)).instances[0].pause == "user"
    assert step(instance) is Operation.MARK, "a label records the pause for the next daemon process"
    done(instance, Operation.MARK)
    paused(instances, Pause.USER)
    assert step(instance) is None
    assert instance.quiet
    assert not instance.failing


def test_the_first_word_after_a_resumption_may_be_older_than_that() -> None:
    """A stale VM list may show a resumed VM as suspended. The node does not treat that as a user's pause and
    resumes it again."""
    instances, instance = made(SUSPENDED)
    done(instance, Operation.RESUME)
    paused(instances)
    assert instance.pause.cause is Pause.CALL
    assert step(instance) is Operation.RESUME
    done(instance, Operation.RESUME)
    runs(instances)
    paused(instances)
    assert instance.pause.cause is Pause.USER, "it was seen running meanwhile"


def test_its_users_pause_ends_when_its_user_resumes_it_and_the_label_goes() -> None:
    instances, instance = made()
    paused(instances, Pause.USER)
    runs(instances, Pause.USER)
    assert step(instance) is Operation.MARK
    done(instance, Operation.MARK)
    runs(instances)
    assert step(instance) is None


def test_an_operator_ends_it_whatever_the_label_says() -> None:
    instances, instance = made()
    paused(instances, Pause.USER)
    instance.pause.woken, instance.pause.cause = True, Pause.CALL
    paused(instances, Pause.USER)
    assert step(instance) is Operation.RESUME
    runs(instances, Pause.USER)
    assert step(instance) is Operation.MARK
    paused(instances, Pause.CALL)
    assert instance.pause.cause is Pause.USER, "the user has paused the VM again"


def test_what_this_node_suspended_is_its_own() -> None:
    instances, instance = made()
    instance.begin_operation(Ticket(1), Operation.SUSPEND, 3)
    paused(instances)
    instance.end_operation(Outcome(Result.DONE), T0, TIMING)
    assert (instance.pause.cause, step(instance)) == (Pause.CALL, Operation.RESUME)
    instances, instance = made()
    instance.begin_operation(Ticket(1), Operation.SUSPEND, 3)
    instance.end_operation(Outcome(Result.TIMED_OUT), T0, TIMING)
    runs(instances)
    paused(instances)
    assert instance.pause.cause is Pause.CALL, "the timed-out suspend took effect late"


@pytest.mark.parametrize("known", ["no lease", "young", "found"])
def test_in_doubt_it_is_resumed(known: str) -> None:
    instances, instance = made(SUSPENDED if known == "found" else RUNNING)
    paused(instances, steady=known != "no lease", now=1000 + YOUNG_MS - 1 if known == "young" else T0)
    assert (instance.pause.cause, step(instance)) == (Pause.CALL, Operation.RESUME)


def test_a_users_pause_survives_a_loss_of_the_lease_and_of_the_hypervisor() -> None:
    instances, instance = made()
    paused(instances, Pause.USER)
    assert step(instance, Target.SUSPEND) is None
    instances.on_hypervisor_lost()
    assert step(instance, Target.SUSPEND) is Operation.SUSPEND
    done(instance, Operation.SUSPEND)
    paused(instances, Pause.USER, steady=False)
    assert step(instance) is None


# -- a busy hypervisor


@pytest.mark.parametrize("pause", [Pause.BUSY, Pause.STARTING])
def test_what_the_hypervisor_is_busy_with_is_left_alone_but_is_not_quiet(pause: Pause) -> None:
    instances, instance = made()
    paused(instances, pause)
    assert step(instance) is None
    assert not instance.quiet, "the VM may resume automatically"
    assert step(instance, Target.SUSPEND) is Operation.SUSPEND
    assert step(instance, Target.END) is None
    done(instance, Operation.SUSPEND)
    assert instance.quiet
    assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()


# -- pauses caused by failures


def test_a_resumption_that_does_not_hold_waits_longer_each_time() -> None:
    instances, instance = made()
    now, waits = int(T0), list[int]()
    for _ in range(10):
        paused(instances, Pause.IO_ERROR, now=now)
        waits.append(instance.failures.again_at - now)
        assert step(instance, now=instance.failures.again_at - 1) is None
        now = instance.failures.again_at
        assert step(instance, now=now) is Operation.RESUME
        done(instance, Operation.RESUME, now)
    assert waits == [250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000, 30_000]
    assert [(each.name, each.why) for each in build_inventory(instances, Ledger(), NodeId(1)).troubles] == [
        (VM.name, "I/O error")
    ]
    reset_if_recovered(instance, Instant(instance.pause.troubled_at + HOLD_MS - 1))
    assert instance.failing
    reset_if_recovered(instance, Instant(instance.pause.troubled_at + HOLD_MS))
    assert build_inventory(instances, Ledger(), NodeId(1)).troubles == ()
    paused(instances, Pause.IO_ERROR, now=now + HOLD_MS)
    assert instance.pause.troubles == 1


def test_a_list_of_the_hypervisor_does_not_shorten_the_wait() -> None:
    instances, instance = made()
    paused(instances, Pause.IO_ERROR)
    instances.on_instances_listed((ObservedInstance(VM, SUSPENDED, 3, pause=Pause.IO_ERROR),), T0)
    assert instance.pause.troubles == 1
    assert step(instance) is None


def test_one_that_has_panicked_is_a_crash_and_started_anew() -> None:
    instances, instance = made()
    paused(instances, Pause.PANICKED)
    assert (instance.failures.crashes, step(instance)) == (1, Operation.DESTROY)
    done(instance, Operation.DESTROY)
    assert step(instance) is Operation.START
    done(instance, Operation.START)
    done(instance, Operation.RESUME)
    paused(instances, Pause.PANICKED)
    assert instance.failures.crashes == 2
    assert step(instance) is None, "the second restart waits for a back-off"
    assert step(instance, now=instance.failures.again_at) is Operation.DESTROY


def test_one_that_does_not_stay_resumed_for_no_known_reason_waits_as_well() -> None:
    instances, instance = made(SUSPENDED)
    done(instance, Operation.RESUME)
    paused(instances, Pause.OTHER)
    assert step(instance) is None
    assert instance.failures.why == TROUBLES[Pause.OTHER]


def test_our_own_suspend_that_lands_after_the_resume_is_no_trouble() -> None:
    instances, instance = made(SUSPENDED)
    done(instance, Operation.RESUME)
    instances.on_instance_observed(ObservedInstance(VM, SUSPENDED, 3, late=True), steady=True, now=T0, timing=TIMING)
    assert step(instance) is Operation.RESUME
    assert not build_inventory(instances, Ledger(), NodeId(1)).troubles


def test_one_that_ends_before_it_was_resumed_has_crashed() -> None:
    instances = Instances()
    instances.on_instances_listed((), T0)
    instance = instances.vms[VM.name] = Instance(VM)
    done(instance, Operation.START)
    instances.on_instance_stopped(VM.name, False, T0, TIMING)
    assert instance.failures.crashes == 1


def test_a_label_that_does_not_stay_is_written_later_each_time() -> None:
    instances, instance = made()
    now, waits = int(T0), list[int]()
    for _ in range(3):
        instances.on_instance_observed(ObservedInstance(VM, RUNNING, 2), now=Instant(now), timing=TIMING)
        assert step(instance, now=instance.failures.retry_at) is Operation.MARK
        done(instance, Operation.MARK, now)
        waits.append(instance.failures.retry_at - now)
        now = instance.failures.retry_at
    assert waits == [500, 1000, 2000]
    runs(instances)
    assert instance.failures.marks == 0


def test_a_users_pause_is_labelled_at_once_after_the_report_of_the_last_label() -> None:
    instances, instance = made()
    instances.on_instance_observed(ObservedInstance(VM, RUNNING, 2), now=T0, timing=TIMING)
    assert step(instance, now=T0) is Operation.MARK
    done(instance, Operation.MARK, T0)
    instance.failures.set_retry_time(Instant(T0 + 30_000))
    paused = ObservedInstance(VM, VmState.SUSPENDED, instance.started, pause=Pause.CALL)
    instances.on_instance_observed(paused, steady=True, now=T0, timing=TIMING)
    assert instance.paused_by_user
    assert step(instance, now=T0) is Operation.MARK


# -- what other members receive


def test_a_word_that_a_newer_member_sends_does_not_lose_its_inventory() -> None:
    report = reports.Report(VM, SUSPENDED, 3, pause="a-new-reason")
    said = ring.decode(ring.encode(reports.Inventory((report,), complete=True)), NodeId(2))
    assert isinstance(said, reports.Inventory)
    assert said.instances == (report,)


def test_a_report_of_an_older_member_has_no_reason() -> None:
    old = msgspec.msgpack.encode({"vm": {"name": "a", "memory_kib": 1}, "state": "suspended"})
    assert msgspec.msgpack.decode(old, type=reports.Report) == replace(reports.Report(VM, SUSPENDED), vm=VM)
