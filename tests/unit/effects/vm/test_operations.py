"""Operations that libvirt rejects: starts that fail permanently, migrations, and the removal of a definition."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest
from lab.machine import SHARED

from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import DefinitionSeen, Listed, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import files, operations

from .stages import RUNNING, SUSPENDED, Qemu, eventually, migration, opened, running

CPU = "<cpu check='partial'><model fallback='forbid'>qemu64</model><feature name='ia64' policy='require'/></cpu>"
"""No x86-64 processor has this feature, and QEMU does not emulate it. With `check`, libvirt compares it without KVM too."""


def watched(stage: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the effect watch the files of the lab's libvirtd."""
    here = tuple(str(stage.libvirtd.node.path(each)) for each in files.DIRECTORIES)
    monkeypatch.setattr(files.DefinitionFiles.__init__, "__defaults__", (here,))


def changed(stage: Qemu, word: str, old: str, new: str) -> Vm:
    """Return a VM whose definition has `new` instead of `old`."""
    vm = stage.vm(word)
    text = stage.text(vm.name)
    assert old in text
    stage.shelf[vm.name, vm.definition] = text.replace(old, new).encode()
    return vm


# -- starts


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("machine='pc'", "machine='pc-q35-99.9'", "machine type 'pc-q35-99.9'"),
        ("<features>", f"{CPU}<features>", "required features: ia64"),
        ("</devices>", "<rng model='virtio'><backend model='nothing'/></rng></devices>", "nothing"),
    ],
    ids=["machine", "cpu", "definition"],
)
def test_a_start_that_no_retry_can_help_is_refused_for_good(qemu: Qemu, old: str, new: str, why: str) -> None:
    async def story() -> None:
        async with opened(qemu):
            vm = changed(qemu, "alien", old, new)
            outcome = await qemu.start(vm)
            assert outcome.result is Result.REFUSED, outcome
            assert why in outcome.why

    asyncio.run(story())


def test_a_start_that_may_work_later_only_fails(qemu: Qemu) -> None:
    async def story() -> None:
        async with opened(qemu):
            vm = qemu.vm("late")
            image = qemu.libvirtd.node.cluster.storage.image(vm.name)
            away = image.rename(image.with_suffix(".away"))
            assert (await qemu.start(vm)).result is Result.FAILED
            away.rename(image)
            assert (await qemu.start(replace(vm), 2)).result is Result.DONE
            await qemu.see(vm, SUSPENDED, 2)

    asyncio.run(story())


# -- migrations


def obstacle(stage: Qemu, vm: Vm) -> str:
    """Return why the VM cannot be migrated, as last reported."""
    observed = stage.told.instances[vm.name]
    return observed.immovable or observed.snapshots


def hindered(stage: Qemu, vm: Vm, by: str) -> bool:
    return by in obstacle(stage, vm)


def test_a_vm_with_snapshots_is_reported_as_immovable_until_they_are_deleted(
    pair: tuple[Qemu, Qemu], monkeypatch: pytest.MonkeyPatch
) -> None:
    """libvirt sends no event when a snapshot is deleted, so its directory is watched."""
    one, two = pair
    watched(one, monkeypatch)

    async def story() -> None:
        async with opened(one), opened(two):
            vm = await running(one, "größe 日本語")
            for number, options in enumerate([("--disk-only",), ()], 1):  # first an external snapshot, then an internal one
                one.libvirtd.virsh("snapshot-create-as", vm.name, f"s{number}", *options)
                await eventually(partial(hindered, one, vm, "a snapshot" if number == 1 else "2 snapshots"))
            assert f"`virsh snapshot-delete '{vm.name}' SNAPSHOT`" in obstacle(one, vm)
            refused = await one.do(migration(one, vm, two))
            assert (refused.result, "snapshots" in refused.why) == (Result.FAILED, True), "libvirt says the same"
            for number in (2, 1):
                one.libvirtd.virsh("snapshot-delete", vm.name, f"s{number}", "--metadata")
            await eventually(lambda: not obstacle(one, vm))
            moved = await one.do(migration(one, vm, two))
            assert moved.result is Result.DONE, moved

    asyncio.run(story())


def test_a_vm_whose_disk_is_copied_is_immovable_until_that_ends(pair: tuple[Qemu, Qemu]) -> None:
    one, two = pair

    async def story() -> None:
        async with opened(one), opened(two):
            vm = await running(one, "copied")
            job = ("--transient-job", "--format", "raw")
            one.libvirtd.virsh("blockcopy", vm.name, "hda", f"{SHARED}/{vm.name}.copy", *job)
            await eventually(lambda: "disk hda is being copied" in obstacle(one, vm))
            refused = await one.do(migration(one, vm, two))
            assert (refused.result, "block job" in refused.why) == (Result.FAILED, True), "libvirt says the same"
            one.libvirtd.virsh("blockjob", vm.name, "hda", "--abort")
            await eventually(lambda: not obstacle(one, vm))
            moved = await one.do(migration(one, vm, two))
            assert moved.result is Result.DONE, moved

    asyncio.run(story())


# -- autostart


def test_autostart_that_is_set_again_by_hand_is_switched_off_again(qemu: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    """Autostart is also disabled for a VM that does not run here. At boot, libvirt would otherwise start a second instance."""
    watched(qemu, monkeypatch)

    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "eager")
            for runs in (True, False):
                if not runs:
                    await qemu.stop(vm)
                    await qemu.see(vm, None)
                qemu.told.notes.clear()
                qemu.libvirtd.virsh("autostart", vm.name)
                await eventually(lambda: ("vm-autostart-off", {"vm": vm.name}) in qemu.told.notes)
                await eventually(lambda: not qemu.domain(vm).autostart())

    asyncio.run(story())


# -- saved memory images, and definitions that are not removed


def notes(stage: Qemu, code: str) -> list[str]:
    """Return the reasons in all log entries with this code."""
    return [str(fields["why"]) for each, fields in stage.told.notes if each == code]


def test_a_saved_memory_is_not_lost_and_an_outdated_one_is_not_used(qemu: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    watched(qemu, monkeypatch)

    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "web", 7)

            def saved() -> int:
                seen = [each.saved for each in qemu.told.events if isinstance(each, DefinitionSeen) and each.name == vm.name]
                return seen[-1]

            qemu.domain(vm).managedSave()
            await qemu.see(vm, None)
            assert qemu.told.ended[vm.name] is True
            await eventually(lambda: saved() == 7)
            refused = await qemu.start(vm, 7)
            assert refused.result is Result.REFUSED
            assert f"`virsh start {vm.name}` continues with it" in refused.why
            await qemu.stop(vm, Reason.MOVED)
            assert qemu.domain(vm).hasManagedSaveImage(), "a move does not throw it away"
            assert "managed save" in notes(qemu, "vm-definition-stays")[-1]
            qemu.domain(vm).managedSaveRemove()
            await eventually(lambda: saved() == 0)

            qemu.start_by_hand(vm)
            await qemu.see(vm, RUNNING)
            await qemu.mark(vm, 8)
            qemu.domain(vm).managedSave()
            await qemu.see(vm, None)
        async with opened(qemu):
            listed = next(each for each in qemu.told.events[::-1] if isinstance(each, Listed))
            assert dict(listed.saved)[vm.name] == 8, "the next process knows it"
            assert (await qemu.start(vm, 9)).result is Result.DONE, "the VM has run elsewhere since"
            assert "generation 8" in notes(qemu, "vm-memory-discarded")[-1]
            await qemu.see(vm, SUSPENDED, 9)

    asyncio.run(story())


def test_a_save_in_the_middle_of_a_start_blocks_no_later_start(qemu: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    create = operations._create_paused_instance

    def create_and_save(*arguments):
        domain = create(*arguments)
        domain.managedSave()
        return domain

    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "web", 7)
            qemu.domain(vm).destroy()
            await qemu.see(vm, None)
            with monkeypatch.context() as patch:
                patch.setattr(operations, "_create_paused_instance", create_and_save)
                assert "not running" in (await qemu.start(vm, 8)).why
            assert (await qemu.start(vm, 8)).result is Result.DONE

    asyncio.run(story())


def test_a_definition_with_snapshots_stays_after_a_move_and_that_is_logged(qemu: Qemu) -> None:
    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "web")
            qemu.libvirtd.snapshot(vm.name, "s1")
            assert (await qemu.stop(vm, Reason.MOVED)).result is Result.DONE
            await qemu.see(vm, None)
            assert qemu.domain(vm).snapshotNum() == 1
            assert "1 snapshot" in notes(qemu, "vm-definition-stays")[-1]
            qemu.libvirtd.virsh("snapshot-delete", vm.name, "s1", "--metadata")

    asyncio.run(story())
