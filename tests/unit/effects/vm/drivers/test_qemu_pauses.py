"""Why instances are suspended, on real libvirt: reasons, labels, and changes of a definition."""

import asyncio
import os
import threading
from pathlib import Path

import pytest
from lab.machine import SHARED

from corolistener.core.model.reports import Pause
from corolistener.core.protocol.actions import MarkVm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.vm import files
from corolistener.effects.vm.files import DefinitionFiles
from unit.effects.vm.stages import RUNNING, Qemu, eventually, opened


def pause(stage: Qemu, name: str) -> Pause | None:
    """Return the last reported pause reason, or None if the VM is running."""
    instance = next((each for known, each in stage.told.instances.items() if known == name), None)
    return instance.pause if instance is not None and instance.state is not RUNNING else None


def test_a_users_pause_is_labelled_and_the_label_ends_with_it(qemu: Qemu) -> None:
    async def story() -> None:
        vm = qemu.vm("user")
        qemu.start_by_hand(vm)
        async with opened(qemu):
            await qemu.see(vm, RUNNING)
            qemu.suspend_by_hand(vm)
            await eventually(lambda: pause(qemu, vm.name) is Pause.CALL)
            marked = await qemu.do(MarkVm(qemu.ticket(), vm.name, 3, suspended="user"))
            assert marked.result is Result.DONE
            await eventually(lambda: pause(qemu, vm.name) is Pause.USER)
        async with opened(qemu):
            assert pause(qemu, vm.name) is Pause.USER, "the next process knows it"
            qemu.start_by_hand(vm)
            await qemu.see(vm, RUNNING, 3)
            assert qemu.told.instances[vm.name].pause is Pause.USER, "the label is to be taken away"
            assert (await qemu.suspend(vm)).result is Result.DONE
            await eventually(lambda: pause(qemu, vm.name) is Pause.CALL, "our own suspension takes it away as well")

    asyncio.run(story())


def test_what_this_node_suspended_in_nobodys_care_is_labelled_until_it_is_resumed(qemu: Qemu) -> None:
    async def story() -> None:
        vm = qemu.vm("node")
        qemu.start_by_hand(vm)
        async with opened(qemu):
            await qemu.see(vm, RUNNING)
            assert (await qemu.suspend(vm)).result is Result.DONE
            await eventually(lambda: pause(qemu, vm.name) is Pause.CALL)
            assert (await qemu.do(MarkVm(qemu.ticket(), vm.name, 0, suspended="node"))).result is Result.DONE
            await eventually(lambda: pause(qemu, vm.name) is Pause.NODE)
        async with opened(qemu):
            assert pause(qemu, vm.name) is Pause.NODE, "the next process knows it"
            assert qemu.told.instances[vm.name].generation == 0
            assert (await qemu.resume(vm)).result is Result.DONE
            await qemu.see(vm, RUNNING)
            qemu.suspend_by_hand(vm)
            await eventually(lambda: pause(qemu, vm.name) is Pause.CALL, "it is its user's now")

    asyncio.run(story())


def test_what_is_being_dumped_is_busy_and_not_resumed(qemu: Qemu) -> None:
    """The dump is written into a pipe that is not read for a while."""

    async def story() -> None:
        vm = qemu.vm("dump")
        qemu.start_by_hand(vm)
        pipe = qemu.libvirtd.node.path("/tmp/dump")
        os.mkfifo(pipe)
        async with opened(qemu):
            await qemu.see(vm, RUNNING)
            dump = threading.Thread(target=lambda: qemu.libvirtd.ask("dump", vm.name, "/tmp/dump", timeout=120))
            reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
            dump.start()
            await eventually(lambda: pause(qemu, vm.name) is Pause.BUSY)
            refused = await qemu.resume(vm)
            assert (refused.result, "busy" in refused.why) == (Result.FAILED, True), refused
            os.set_blocking(reader, True)
            await asyncio.to_thread(drain, reader)
            await asyncio.to_thread(dump.join)
            await qemu.see(vm, RUNNING)

    asyncio.run(story())


def drain(reader: int) -> None:
    while os.read(reader, 1 << 16):
        pass
    os.close(reader)


def test_a_full_storage_is_told_from_other_io_errors(qemu: Qemu) -> None:
    """The guest's next write needs space on a full file system, which contains the disk's snapshot file."""

    async def story() -> None:
        vm, small = qemu.vm("full"), f"{SHARED}/small"
        qemu.start_by_hand(vm)
        node = qemu.libvirtd.node
        node.run(["mkdir", "-p", small])
        node.run(["mount", "-t", "tmpfs", "-o", "size=320k", "small", small])
        try:
            async with opened(qemu):
                await qemu.see(vm, RUNNING)
                qemu.libvirtd.snapshot(vm.name, "top", "--no-metadata", directory=small)
                await eventually(lambda: pause(qemu, vm.name) is Pause.NO_SPACE)
                done: Outcome = await qemu.resume(vm)
                assert done.result is Result.DONE, "libvirt says that it worked"
                await eventually(lambda: pause(qemu, vm.name) is Pause.NO_SPACE, "and it did not hold")
                node.run(["mount", "-o", "remount,size=4m", small])
                assert (await qemu.resume(vm)).result is Result.DONE
                await qemu.see(vm, RUNNING)
        finally:
            qemu.end_by_hand(vm)
            node.run(["umount", "-l", small], check=False)

    asyncio.run(story())


def test_a_snapshot_of_disks_is_another_definition_though_libvirt_tells_nobody(
    qemu: Qemu, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = str(qemu.libvirtd.node.path("/etc/libvirt/qemu"))
    monkeypatch.setattr(files.DefinitionFiles.__init__, "__defaults__", ((directory,),))

    async def story() -> None:
        vm = qemu.vm("snapshot")
        qemu.start_by_hand(vm)
        async with opened(qemu):
            await qemu.see(vm, RUNNING)
            before = qemu.told.instances[vm.name].vm.definition
            qemu.libvirtd.snapshot(vm.name, "top", "--no-metadata")
            await eventually(lambda: qemu.told.instances[vm.name].vm.definition != before)
            assert f"{vm.name}.top".encode() in qemu.told.texts[vm.name, qemu.told.instances[vm.name].vm.definition]

    asyncio.run(story())


def test_files_of_definitions_are_noticed_when_they_are_written(tmp_path: Path) -> None:
    watch = DefinitionFiles((str(tmp_path), str(tmp_path / "missing")))
    assert watch.poll_changed_vms() == frozenset()
    (tmp_path / "a.xml").write_text("one")
    (tmp_path / "notes.txt").write_text("none of ours")
    assert watch.poll_changed_vms() == {"a"}
    assert watch.poll_changed_vms() == frozenset()
    (tmp_path / "a.xml").write_text("another")
    assert watch.poll_changed_vms() == {"a"}
    (tmp_path / "a.xml").unlink()
    assert watch.poll_changed_vms() == {"a"}
