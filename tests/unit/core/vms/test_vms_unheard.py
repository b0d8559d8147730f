"""Instances unknown to other nodes: when their memory is up to date, and which of them a leaving node destroys."""

from dataclasses import replace

import pytest

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed, Rows
from corolistener.core.protocol.events import InstanceChanged, Listed, ObservedInstance
from corolistener.core.vms import image_locks, reconciler, rogues
from corolistener.core.vms.instance import Instance, Target
from corolistener.core.vms.targets import desired_state
from corolistener.ids import Instant
from unit.core.test_invariants import ME, NOW, OTHER, ROW, A, acting_master

OFF = replace(ROW, on=False)
ELSEWHERE = replace(ROW, node=OTHER)


@pytest.mark.parametrize(
    ("row", "generation", "fresh", "expected"),
    [
        (None, 0, 0, 1),
        (OFF, 0, 0, OFF.generation),
        (replace(OFF, node=OTHER), 0, 4, 0),
        (ROW, 0, 0, 0),
        (ROW, 0, ROW.generation, ROW.generation),
        (ROW, 0, ROW.generation - 1, 0),
        (replace(ROW, frozen="runs twice"), 0, ROW.generation, 0),
        (ELSEWHERE, 0, ROW.generation, 0),
        (None, 4, 0, 0),
    ],
)
def test_its_memory_is_up_to_date(row: Placed | None, generation: int, fresh: int, expected: int) -> None:
    """An instance's memory is up to date while other nodes do not know of it, and stays so once placed here, unless frozen."""
    instance = Instance(A, VmState.SUSPENDED, generation=generation, fresh=fresh)
    assert rogues.fresh_memory_generation(acting_master().state, instance, row) == expected


@pytest.mark.parametrize(
    ("fresh", "expected"), [(ROW.generation, Target.RUN), (ROW.generation - 1, Target.DESTROY), (0, Target.DESTROY)]
)
def test_only_what_is_up_to_date_goes_on_without_a_label(fresh: int, expected: Target) -> None:
    instance = Instance(A, VmState.SUSPENDED, fresh=fresh)
    assert desired_state(instance, ROW, ME, may_run_vms=True, unadmitted=False, committed=True, due=True) is expected


def test_a_vm_that_is_adopted_before_its_node_has_a_lease_keeps_its_memory() -> None:
    """A restarted daemon reports the VM that was suspended without a lease. The master adopts it at once."""
    s = acting_master().state
    s.lease.ever_held, s.lease.ends, s.adopt_until = False, None, Instant(NOW + 1)
    reconciler.on_hypervisor_event(s, Listed((ObservedInstance(A, VmState.SUSPENDED, 0),), ()), Instant(NOW))
    reconciler.reconcile_instances(s, Instant(NOW))
    first = replace(ROW, generation=1)
    s.replica.ledger.apply_rows(Rows(placed=(first,)))
    reconciler.on_hypervisor_event(s, InstanceChanged(A.name, ObservedInstance(A, VmState.SUSPENDED, 0)), Instant(NOW))
    assert (
        desired_state(s.instances.vms[A.name], first, ME, may_run_vms=True, unadmitted=False, committed=True, due=True)
        is Target.RUN
    )


def test_who_leaves_destroys_only_what_others_will_start() -> None:
    """A leaving node destroys an instance only after its placement is committed, and stays in the cluster until then.

    Found by the simulator: seed 44512, with two to five nodes and eight VMs.
    """
    s = acting_master(ROW).state
    instance = s.instances.vms[A.name] = Instance(A, VmState.SUSPENDED, generation=ROW.generation)
    s.mode = Mode.LEAVING
    assert image_locks.must_destroy_to_unlock(s, A.name, instance)
    s.replica.committed = -1
    assert not image_locks.must_destroy_to_unlock(s, A.name, instance)
    assert image_locks.has_locks_to_release(s)
