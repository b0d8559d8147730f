"""Only what the ledger has enters the keeper's baseline."""

from dataclasses import replace

from corolistener.core.model import needs
from corolistener.core.model.migration.belongings import with_copy
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.ties import Tie
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import Copy
from corolistener.core.protocol.events import ObservedInstance
from corolistener.effects.vm.baseline_updates import Copied, Recorded
from corolistener.effects.vm.inspection import Inspection
from corolistener.host.hypervisor.baseline import Entry, Stamp

VM = Vm("db", 1, definition="old", uuid="u")
BEFORE = Entry(Stamp(1, 1), belongings=1, on=True)
NEW = Stamp(2, 2)


def entry(in_libvirt: Vm, in_ledger: Vm) -> Entry:
    recorded = Recorded(1, None, lambda: (None, {}))
    recorded.on_copy_saved("u", Copied("new", 2))
    seen = Inspection("db", "u", 1, "", ObservedInstance(in_libvirt, VmState.RUNNING, 1), b"", False, stamp=NEW)
    return recorded.build_baseline_entries({"db": seen}, {"u": Placed(in_ledger, 1)}, {"db": BEFORE})["db"]


def test_a_definition_and_other_disks_count_once_the_row_has_them() -> None:
    for changed in (replace(VM, definition="new"), needs.with_ties(VM, [Tie(needs.LAST_DISKS)])):
        assert entry(changed, VM) == BEFORE
        assert entry(changed, changed).stamp == NEW


def test_a_copy_counts_once_the_row_names_it() -> None:
    assert entry(VM, with_copy(VM, Copy("old", 1))).belongings == 1
    assert entry(VM, with_copy(VM, Copy("new", 1))).belongings == 2
