"""VMs that are in no ledger: how long they may run without a lease, and when the node reports them (safety rule 13)."""

from dataclasses import replace

import pytest

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Version
from corolistener.core.model.vm import Vm
from corolistener.core.state import State
from corolistener.core.vms import lease_exemption, rogues
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.inventory import build_inventory
from corolistener.core.vms.parts.failures import Failures
from corolistener.ids import Instant
from unit.core.test_invariants import ME, NOW, ROW, A, acting_master


def new() -> State:
    """Return a node with an empty disk and a VM."""
    s = acting_master().state
    s.replica.blank, s.lease.ever_held, s.lease.ends = True, False, None
    s.instances.vms[A.name] = Instance(A, VmState.RUNNING)
    s.replica.stored = Version()
    return s


def names(s: State) -> list[str]:
    """Return the names of the VMs that this node reports to the others."""
    said = build_inventory(s.instances, s.replica.ledger, ME, all_named=lease_exemption.are_new_vms_reported(s))
    assert said.complete is bool(said.instances)
    return [each.vm.name for each in said.instances]


def test_from_its_first_lease_on_a_process_runs_nothing_without_one() -> None:
    s = new()
    assert lease_exemption.is_exempt_from_suspension(s, A.name, Instant(NOW))
    s.lease.ever_held = True
    assert not lease_exemption.is_exempt_from_suspension(s, A.name, Instant(NOW))
    s.lease.ends = Instant(NOW + 1)
    assert lease_exemption.is_exempt_from_suspension(s, A.name, Instant(NOW))


def test_how_another_vm_of_the_name_ended_says_nothing_about_this_one() -> None:
    """The shutdown and crashes of a different VM with the same name do not carry over to the ledger's VM (safety rule 9).

    The other VM ran here before this node could know which of the two VMs owns the name.
    """
    s = acting_master(replace(ROW, vm=replace(A, uuid="ours"))).state
    instance = s.instances.vms[A.name] = Instance(
        Vm(A.name, 1, uuid="theirs"), ended=True, failures=Failures(exhausted=4, crashes=2)
    )
    rogues.classify_instances(s, sure=True)
    assert (instance.vm.uuid, instance.ended, instance.failures.exhausted, instance.failures.crashes) == ("ours", False, 0, 0)
    instance.ended = True
    rogues.classify_instances(s, sure=True)
    assert instance.ended, "a shutdown of the ledger's own VM is recorded"


@pytest.mark.parametrize(
    ("leased", "stored", "named"),
    [
        (False, Version(), False),
        (True, Version(), False),
        (False, Version(1, 1, 0), False),
        (True, Version(1, 1, 0), True),
    ],
)
def test_what_nobody_knows_is_named_when_the_next_process_spares_nothing(leased: bool, stored: Version, named: bool) -> None:
    s = new()
    s.lease.ever_held, s.replica.stored = leased, stored
    assert names(s) == [A.name] * named
    s.replica.blank = False
    assert names(s) == [A.name], "a daemon that started with a ledger reports all VMs"


@pytest.mark.parametrize("stored", [Version(), Version(1, 1, 0)])
def test_who_leaves_before_it_named_its_vms_leaves_them_as_they_are(stored: Version) -> None:
    s = new()
    s.lease.ever_held, s.lease.ends, s.replica.stored, s.mode = True, Instant(NOW + 1), stored, Mode.LEAVING
    assert lease_exemption.is_exempt_from_suspension(s, A.name, Instant(NOW)) is (stored == Version())


def test_an_instance_with_a_label_is_named_at_once() -> None:
    s = new()
    s.instances.vms[A.name].generation = 2
    assert names(s) == [A.name]
