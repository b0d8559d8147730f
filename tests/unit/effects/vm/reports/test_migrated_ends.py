"""Each way by which the daemon learns that a migration has taken an instance away (safety rule 55)."""

import asyncio
from types import SimpleNamespace

import libvirt
import pytest

from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import ArrivalEnded, MigratedAway, ObservedInstance
from corolistener.effects.vm.inspection import Inspection
from corolistener.effects.vm.reports import migrated
from corolistener.effects.vm.reports.migrated import Migrated
from corolistener.host.hypervisor import domain_log

from ..stages import eventually, opened

RUNS = Inspection("web", "uuid", 1, "", ObservedInstance(Vm("web", 0, uuid="uuid"), VmState.RUNNING, 3), b"", False)
OFF = Inspection("web", "uuid", -1, "", None, b"", False)
AWAY = [MigratedAway("web", "uuid", 3)]


def news(words, name="web"):
    event = getattr(libvirt, f"VIR_DOMAIN_EVENT_{words.partition('_')[0]}")
    return SimpleNamespace(
        kind="lifecycle", name=name, event=event, detail=getattr(libvirt, f"VIR_DOMAIN_EVENT_{words}"), id=-1
    )


def watcher():
    events = []
    return Migrated(events.append, lambda uuid: True), events


@pytest.fixture
def log_says_migrated(monkeypatch):
    monkeypatch.setattr(domain_log, "has_migrated", lambda _: True)


@pytest.mark.parametrize(
    ("heard", "expected"),
    [("STOPPED_MIGRATED", AWAY), ("STOPPED_CRASHED", []), ("STOPPED_MIGRATED STARTED_MIGRATED STOPPED_CRASHED", [])],
    ids=["migrated", "crashed", "returned-and-crashed"],
)
def test_libvirts_event_counts_for_the_last_instance(heard, expected):
    reports, events = watcher()
    reports.on_vm_inspected("web", RUNS)
    for words in heard.split():
        reports.on_libvirt_event(news(words))
    reports.on_vm_inspected("web", OFF)
    assert events == expected


@pytest.mark.usefixtures("log_says_migrated")
@pytest.mark.parametrize(
    ("sights", "expected"), [({"web": OFF}, AWAY), ({}, AWAY), ({"web": RUNS}, [])], ids=["off", "undefined", "runs"]
)
def test_the_log_counts_for_a_vm_without_an_instance(sights, expected):
    reports, events = watcher()
    reports.on_vm_inspected("web", RUNS)
    reports.on_all_vms_inspected(sights, asyncio.run(reports.find_migrated_away(sights)))
    assert events == expected


@pytest.mark.usefixtures("log_says_migrated")
@pytest.mark.parametrize("failures", [0, 1])
def test_the_next_daemon_knows_the_generation_that_has_left(tmp_path, monkeypatch, failures):
    write = migrated.write_atomically
    attempts = []

    def put(*arguments):
        attempts.append(arguments)
        if len(attempts) <= failures:
            raise OSError("the disk is full")
        write(*arguments)

    monkeypatch.setattr(migrated, "write_atomically", put)
    monkeypatch.setattr(migrated, "REST_S", 0)
    former, _ = watcher()
    reports, events = watcher()

    async def story():
        keeping = asyncio.create_task(former.save_generations_forever(str(tmp_path)))
        former.on_vm_inspected("web", RUNS)
        await eventually((tmp_path / migrated.FILE).exists, "the file is written", limit_s=20)
        keeping.cancel()
        await reports.load_generations(str(tmp_path))
        reports.on_all_vms_inspected({}, await reports.find_migrated_away({}))

    asyncio.run(story())
    assert events == AWAY


def test_the_effect_passes_libvirts_event_on(pretended):
    async def story():
        async with opened(pretended):
            vm = pretended.vm("web")
            await pretended.start(vm)
            await pretended.see(vm, VmState.SUSPENDED, 1)
            effect = pretended.effect_
            effect.managed = {pretended.domain(vm).UUIDString(): Placed(vm, 1)}
            effect._on_libvirt_event(effect._life, news("STOPPED_MIGRATED", vm.name))
            pretended.end_by_hand(vm)
            await pretended.see(vm, None)

    asyncio.run(story())
    assert [each.generation for each in pretended.told.events if isinstance(each, MigratedAway)] == [1]


@pytest.mark.parametrize("gap", ["none", "reconnect", "next-arrival"])
def test_the_effect_reports_an_arrival_only_if_it_has_heard_all_of_it(pretended, gap):
    async def story():
        async with opened(pretended):
            effect = pretended.effect_
            effect._on_libvirt_event(effect._life, news("STARTED_MIGRATED"))
            effect._on_libvirt_event(effect._life, news("RESUMED_MIGRATED"))
            if gap == "reconnect":
                life = effect._life
                effect._lost.set()
                await eventually(lambda: effect._life > life and effect._listed)
            elif gap == "next-arrival":
                effect.on_start_hook("web")
            effect._on_libvirt_event(effect._life, news("STOPPED_FAILED"))

    asyncio.run(story())
    assert (ArrivalEnded("web", ran=True) in pretended.told.events) is (gap == "none")
