"""A migration that ends while the daemon has no connection to libvirt (safety rule 55)."""

import asyncio
import os
from functools import partial
from pathlib import Path

import libvirt
import pytest

from corolistener.core.model.reports import VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import MigratedAway, ObservedInstance
from corolistener.effects.vm.inspection import Inspection
from corolistener.effects.vm.meanings import meaning_of_state
from corolistener.effects.vm.reports.migrated import FILE, Migrated
from corolistener.host.hypervisor import domain_log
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


@pytest.mark.parametrize("suffix", ["log", "log.0"])
def test_the_log_of_a_start_is_on_the_disk_before_its_generation(suffix, tmp_path, monkeypatch):
    """Otherwise a power loss leaves the new generation beside a log that ends with an earlier migration."""
    log = tmp_path / f"{NAME}.{suffix}"
    log.write_text("2027-01-04 22:11:00.000+0000: starting up\n")
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(Path(f"/proc/self/fd/{descriptor}").resolve()))
    monkeypatch.setattr(domain_log, "sync_to_disk", partial(domain_log.sync_to_disk, logs=str(tmp_path)))

    async def start_and_save():
        migrated = Migrated(lambda event: None, lambda uuid: True)
        instance = ObservedInstance(Vm(NAME, 0, uuid="uuid"), VmState.RUNNING, 3)
        migrated.on_vm_inspected(NAME, Inspection(NAME, "uuid", 1, "", instance, b"", False))
        saving = asyncio.create_task(migrated.save_generations_forever(str(tmp_path)))
        for _ in range(6000):
            if (tmp_path / FILE).exists():
                break
            await asyncio.sleep(0.01)
        saving.cancel()

    asyncio.run(start_and_save())
    assert synced[0] == log
