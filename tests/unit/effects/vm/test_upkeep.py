"""A VM's new node reads the instance before the ledger names that node as the origin, and may not read it again."""

import libvirt
import pytest

from corolistener.core.model import origin
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import NOTHING
from corolistener.core.protocol.events import ObservedInstance
from corolistener.effects.vm.connections import Lines, Told
from corolistener.effects.vm.domain_xml import VM
from corolistener.effects.vm.inspection import Inspection
from corolistener.effects.vm.upkeep import Upkeep

DB = origin.with_origin_at(
    Vm("db", 1024, uuid="u", definition="d", later=origin.with_disks_fingerprint(NOTHING, "disks")), 2, "d"
)
REVERT = Told("lifecycle", "db", event=libvirt.VIR_DOMAIN_EVENT_STOPPED, detail=libvirt.VIR_DOMAIN_EVENT_STOPPED_FROM_SNAPSHOT)


def read(priority, state):
    text = f"<domain><metadata><c:vm xmlns:c='{VM}' priority='{priority}'/></metadata></domain>".encode()
    return Inspection("db", "u", 1, "", state and ObservedInstance(DB, state, 2), text, False)


@pytest.mark.parametrize("row", [Placed(DB, 1, 2), Placed(DB, 2, 2, to=1)], ids=["failover", "migration"])
@pytest.mark.parametrize(("state", "restores"), [(VmState.RUNNING, 1), (None, 0)], ids=["running", "leftover"])
def test_rules_are_kept_from_the_moment_at_which_the_vm_runs_here(row, state, restores):
    writes = []
    upkeep = Upkeep(1, print, lambda work: writes.append(work.close()), None)
    lines = Lines("test:///default", print)
    upkeep.reconcile_rules_and_memory(lines, read(7, state), row)
    upkeep.on_libvirt_event(REVERT)
    upkeep.reconcile_rules_and_memory(lines, read(3, None), row)
    assert len(writes) == restores
