"""A node keeps the data that a later version has added to a VM (core/model/later)."""

from dataclasses import replace

from corolistener.core.model import needs
from corolistener.core.model.reports import Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import NOTHING
from corolistener.core.recovery import adoption
from corolistener.ids import NodeId, VmName
from corolistener.wire.later import OF_VM, to_stored_pairs

UNKNOWN = ("zone", '"east"')
WEB = Vm(
    VmName("web"),
    1024,
    1,
    later=OF_VM.decode((*to_stored_pairs(needs.build_vm_later(["its firmware variables"], "EPYC")), UNKNOWN)),
)


def test_the_report_of_an_older_node_replaces_only_the_keys_that_it_knows() -> None:
    reported = replace(WEB, later=needs.build_vm_later(["bridge vmbr0"]))
    row = adoption._row_updated_from_report(Placed(WEB, NodeId(1), 1), NodeId(1), Report(reported, VmState.RUNNING, 1), True)
    assert to_stored_pairs(row.vm.later) == (*to_stored_pairs(reported.later), UNKNOWN)


def test_a_report_without_keys_changes_nothing() -> None:
    assert needs.updated_from_report(WEB.later, NOTHING) == WEB.later


def test_a_migration_is_planned_with_the_unknown_keys() -> None:
    assert to_stored_pairs(needs.for_live_migration(WEB).later) == (*to_stored_pairs(needs.build_vm_later([])), UNKNOWN)
