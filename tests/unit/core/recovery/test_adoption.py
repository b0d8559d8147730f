"""How the ledger changes after a node's report about a VM."""

from dataclasses import replace

from corolistener.core.model.reports import Report, VmState
from corolistener.core.recovery.adoption import _row_updated_from_report
from unit.core.test_invariants import ROW, A

RUNS = Report(A, VmState.RUNNING, ROW.generation)


def test_what_its_user_started_again_is_owed_again() -> None:
    off = replace(ROW, on=False)
    assert _row_updated_from_report(off, ROW.node, RUNS, begins=True) == ROW
    assert _row_updated_from_report(off, ROW.node, replace(RUNS, state=VmState.SUSPENDED), begins=False) == off


def test_a_report_without_a_definition_keeps_the_one_that_is_known() -> None:
    known = replace(ROW, vm=replace(A, definition="5ha"))
    assert _row_updated_from_report(known, ROW.node, RUNS, begins=True) is known
    larger = replace(A, memory_kib=A.memory_kib * 2)
    assert _row_updated_from_report(known, ROW.node, replace(RUNS, vm=larger), begins=True).vm == replace(
        larger, definition="5ha"
    )
    assert (
        _row_updated_from_report(known, ROW.node, replace(RUNS, vm=replace(A, definition="new")), begins=True).vm.definition
        == "new"
    )
