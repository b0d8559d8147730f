"""A migration that ends while the daemon has no connection to libvirt (safety rule 55)."""

import asyncio

import libvirt
import pytest

from corolistener.core.model.reports import VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import MigratedAway, ObservedInstance
from corolistener.effects.vm.inspection import Inspection
from corolistener.effects.vm.meanings import meaning_of_state
from corolistener.effects.vm.reports.migrated import Migrated
from corolistener.ids import VmName

NAME = VmName("a-vm-without-a-log")


@pytest.mark.parametrize(
    ("reason", "expected"),
    [(libvirt.VIR_DOMAIN_SHUTOFF_MIGRATED, [MigratedAway(NAME, "uuid", 3)]), (libvirt.VIR_DOMAIN_SHUTOFF_CRASHED, [])],
    ids=["migrated", "crashed"],
)
def test_the_reason_of_libvirt_needs_no_log(reason, expected):
    events = []
    migrated = Migrated(events.append, lambda uuid: True)
    instance = ObservedInstance(Vm(NAME, 0, uuid="uuid"), VmState.RUNNING, 3)
    migrated.on_vm_inspected(NAME, Inspection(NAME, "uuid", 1, "", instance, b"", False))
    sights = {
        NAME: Inspection(NAME, "uuid", -1, "", None, b"", False, meaning=meaning_of_state(libvirt.VIR_DOMAIN_SHUTOFF, reason))
    }
    migrated.on_all_vms_inspected(sights, asyncio.run(migrated.find_migrated_away(sights)))
    assert events == expected


def test_an_instance_without_a_label_counts() -> None:
    events: list[object] = []
    migrated = Migrated(events.append, lambda uuid: True)
    instance = ObservedInstance(Vm(NAME, 0, uuid="uuid"), VmState.RUNNING, 0)
    migrated.on_vm_inspected(NAME, Inspection(NAME, "uuid", 1, "", instance, b"", False))
    migrated.on_all_vms_inspected({}, [NAME])
    assert events == [MigratedAway(NAME, "uuid", 0)]
