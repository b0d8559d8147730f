"""Regression tests for bugs found in code review, concerning moving, frozen and unreported VMs."""

from dataclasses import replace

import pytest

from corolistener.core.ledger import member_reports
from corolistener.core.model.config import ProofKind
from corolistener.core.model.reports import Inventory, Report, VmState
from corolistener.core.model.rows import Known, Ledger, Proven, Rows
from corolistener.core.model.vm import Capacity
from corolistener.core.recovery import adoption, migration
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.wire.later import OF_VM

from .test_invariants import ME, OTHER, ROW, VERSION, A, acting_master

HERE = Report(A, VmState.SUSPENDED, rogue=True)
ROOM = Capacity(ME, 1 << 20, 8)


def reporting(s: State, **inventories: Inventory) -> None:
    """Make the members `me` and `other` report these inventories at the current ledger version."""
    for name, inventory in inventories.items():
        node = {"me": ME, "other": OTHER}[name]
        s.group.peers[node] = replace(s.group.peers[node], inventory=replace(inventory, complete=True, at=VERSION))


def test_a_moving_vm_does_not_follow_its_user_before_its_nodes_were_asked_again() -> None:
    """A migration may still complete on a node that reported no instance. Without new reports, the VM could run
    on two nodes."""
    moving = replace(ROW, node=OTHER, to=OTHER, frozen="was started by hand on node 1")
    s = acting_master(moving).state
    s.group.peers[ME] = replace(s.group.peers[ME], capacity=ROOM)
    reporting(s, me=Inventory((HERE,)), other=Inventory())
    draft = adoption.Draft(s)
    adoption._thaw_resolved_vms(draft)
    assert draft.placed == {A.name: replace(moving, asked=True)}


@pytest.mark.parametrize("room", [ROOM, None])
def test_a_vm_that_does_not_move_follows_its_user_if_it_fits_there(room: Capacity | None) -> None:
    frozen = replace(ROW, node=OTHER, frozen="was started by hand on node 1", asked=True)
    s = acting_master(frozen).state
    s.group.peers[ME] = replace(s.group.peers[ME], capacity=room)
    reporting(s, me=Inventory((HERE,)), other=Inventory())
    draft = adoption.Draft(s)
    adoption._thaw_resolved_vms(draft)
    if room is None:
        assert not draft.placed
    else:
        assert draft.placed == {A.name: replace(ROW, node=ME, generation=5)}


def test_each_move_confirms_its_own_end() -> None:
    s = acting_master(ROW).state
    assert not migration.begin_move(s, replace(ROW, asked=True), OTHER, live=True).asked


def test_only_the_old_node_changes_the_policy_of_a_moving_vm() -> None:
    """During a move both nodes report the VM. If both reports updated the ledger row, it would change back
    and forth forever."""
    moving = replace(ROW, node=ME, to=OTHER)
    report = Report(replace(A, cpus=7, definition="d"), VmState.RUNNING)
    assert adoption._row_updated_from_report(moving, OTHER, report, begins=True) == moving
    assert adoption._row_updated_from_report(moving, ME, report, begins=True).vm.cpus == 7


def test_a_member_that_does_not_know_an_addition_does_not_erase_it() -> None:
    row = replace(ROW, vm=replace(A, later=OF_VM.decode((("preferred", "[2]"),))))
    assert (
        adoption._row_updated_from_report(row, ME, Report(replace(A, cpus=7), VmState.RUNNING), begins=True).vm.later
        == row.vm.later
    )


def test_a_member_without_a_hypervisor_has_no_instances_unless_the_ledger_has_some_there() -> None:
    s = acting_master(ROW).state
    assert not member_reports.is_inventory_complete(s, OTHER), "nothing was reported yet"
    s.group.peers[OTHER] = replace(s.group.peers[OTHER], hypervisor=False)
    assert member_reports.is_inventory_complete(s, OTHER)
    s.group.peers[ME] = replace(s.group.peers[ME], hypervisor=False)
    assert not member_reports.is_inventory_complete(s, ME)


def test_a_node_that_was_removed_and_added_again_has_no_old_proof_on_disk() -> None:
    """The removal and the re-addition of a node are merged into one write, as happens when the disk is busy."""
    node, known = NodeId(3), Known(NodeId(3), "boot", 1, 1)
    removed, added = Rows(dismissed=(node,)), Rows(known=(known,))
    disk = Ledger()
    disk.apply_rows(Rows(known=(known,), proven=(Proven(node, "boot", ProofKind.AGENT),)))
    disk.apply_rows(Rows.merge([removed, added]))
    assert disk.known == {node: known}
    assert disk.proofs == {}
