"""The origin of a definition: which reports change a row, and what waits for an operator (safety rule 15)."""

from dataclasses import replace

import pytest

from corolistener.core.ledger.definitions import DefinitionStore
from corolistener.core.model import needs, origin
from corolistener.core.model.reports import Report, VmState
from corolistener.core.model.rows import Ledger, Placed, Rows
from corolistener.core.model.ties import Tie, TieCause
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.vm_later import NOTHING, Need
from corolistener.core.placement import holds
from corolistener.core.placement.planner import plan_placements
from corolistener.core.recovery.adoption import _row_updated_from_report, _vm_as_edited
from corolistener.core.vms import definition_reports
from corolistener.core.vms.instances import Instances
from corolistener.ids import NodeId, VmName
from corolistener.wire.later import OF_VM

N1, N2, WEB = NodeId(1), NodeId(2), VmName("web")


def seen(definition: str, disks: str = "a", *needed: Need) -> Vm:
    """Return the VM as a hypervisor reports it."""
    return Vm(WEB, 1, definition=definition, uuid="u", later=origin.with_disks_fingerprint(needs.build_vm_later(needed), disks))


def row(last: NodeId | None, *needed: Need) -> Placed:
    """Return the row of a stopped VM on N1 whose last instance was on `last`."""
    vm = seen("old", "a", *needed)
    return Placed(origin.with_origin_at(vm, last, "old") if last else replace(vm, later=NOTHING), N1, 2, on=False)


def edited(placed: Placed, here: Vm, store: DefinitionStore | None = None) -> list[Vm]:
    ledger, instances = Ledger(), Instances(known=True, written={WEB: Report(here, None)})
    ledger.apply_rows(Rows(placed=(placed,)))
    store = store or DefinitionStore(replicated={(WEB, "new")})
    return [each.vm for each in definition_reports.edited_vm_reports(instances, ledger, N1, store, lambda report: report)]


def test_an_edit_is_reported_only_by_the_origin_and_only_until_it_is_recorded() -> None:
    assert edited(row(N2), seen("new")) == edited(row(N1), seen("old")) == []
    (vm,) = edited(row(N1), seen("new"))
    assert _vm_as_edited(row(N2), N1, Report(vm, None)) is None, "the report is older than the VM's visit to N2"
    recorded = _vm_as_edited(row(N1), N1, Report(vm, None))
    assert recorded is not None
    assert (recorded.definition, origin.is_at(recorded, N1)) == ("new", True)
    assert edited(replace(row(N1), vm=recorded), seen("new")) == []


def test_a_row_of_an_older_daemon_gets_an_origin_unless_the_definition_here_is_a_former_one() -> None:
    (vm,) = edited(row(None), seen("new"))
    assert (vm.definition, origin.is_at(vm, N1)) == ("old", True)
    assert edited(row(None), seen("former"), DefinitionStore(on_disk={(WEB, "former")})) == []


def test_an_older_daemon_that_changes_the_definition_voids_the_origin() -> None:
    changed = _row_updated_from_report(
        replace(row(N1), node=N2), N2, Report(Vm(WEB, 1, definition="new"), VmState.RUNNING, 2), True
    )
    assert origin.valid_origin_of(changed.vm) is None


@pytest.mark.parametrize(("state", "generation"), [(VmState.SUSPENDED, 1), (None, 0)])
def test_an_old_instance_does_not_bring_its_definition_back(state: VmState | None, generation: int) -> None:
    report = definition_reports.report_with_origin(Report(seen("former"), state, generation), row(N2), N1)
    assert _row_updated_from_report(row(N2), N1, report, False) == row(N2)


@pytest.mark.parametrize(("disks", "needed"), [("a", ()), ("b", (Tie(needs.NEWEST),))])
def test_a_definition_that_cannot_be_stored_binds_the_vm_if_its_disks_differ(disks: str, needed: tuple[str, ...]) -> None:
    (vm,) = edited(row(N1), seen("long", disks), DefinitionStore(refused={WEB: "too long"})) or [row(N1).vm]
    assert (vm.definition, needs.ties_of(vm)) == ("old", needed)


def test_the_last_disks_are_settled_only_by_an_edit_of_the_disks() -> None:
    waiting = row(N1, Tie(needs.LAST_DISKS))
    assert [needs.ties_of(vm) for vm in edited(waiting, seen("new"))] == [(Tie(needs.LAST_DISKS),)]
    assert [needs.ties_of(vm) for vm in edited(waiting, seen("new", "b"))] == [()]


def test_an_operator_overrules_a_local_disk_however_long_its_path_is() -> None:
    vm = replace(row(N1, Tie(needs.LOCAL_DISK, TieCause.PLACE, "x" * 999), "bridge b").vm, nodes=frozenset({N1}))
    other = [Capacity(N2, 8, 1)]
    assert plan_placements(other, [], [vm]).owed[0].refusals[0].subject.startswith("its local disk")
    assert plan_placements(other, [], [holds.without_local_needs(vm)]).placements
    assert needs.needs_of(holds.without_local_needs(vm)) == {"bridge b"}


@pytest.mark.parametrize("text", ["", "{", "7", "[1]", '["1", "old", "a"]', "[" * 50_000])
def test_an_unreadable_origin_is_unknown(text: str) -> None:
    assert origin.valid_origin_of(Vm(WEB, 1, definition="old", later=OF_VM.decode((("origin", text),)))) is None
