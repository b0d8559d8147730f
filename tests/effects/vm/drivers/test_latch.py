"""The latch on real QEMU (safety rule 54). A dump is a migration to a file, after which libvirt resumes the guest."""

import asyncio
import contextlib
import json
from dataclasses import replace

import libvirt
import libvirt_qemu

from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import LatchVm, ResumeVm
from corolistener.core.protocol.events import LATCHED, Result
from corolistener.core.protocol.reasons import Reason
from effects.vm.stages import RUNNING, UNTIL, Qemu, migration, opened, running


def runs_after_a_dump(stage: Qemu, vm: Vm) -> bool:
    with contextlib.suppress(libvirt.libvirtError):
        stage.domain(vm).coreDump("/tmp/dump")
    return bool(stage.domain(vm).state()[0] == libvirt.VIR_DOMAIN_RUNNING)


async def set_latch(stage: Qemu, vm: Vm, closed: bool) -> Result:
    return (await stage.do(LatchVm(stage.ticket(), vm.name, closed))).result


def test_a_guest_whose_memory_was_sent_runs_only_after_a_release(qemu: Qemu) -> None:
    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "caught")
            for _ in range(2):
                assert await set_latch(qemu, vm, closed=True) is Result.DONE
            await qemu.suspend(vm)
            assert (await qemu.resume(vm)).result is Result.DONE, "an ordinary pause does not trip it"
            assert not runs_after_a_dump(qemu, vm)
            assert await set_latch(qemu, vm, closed=False) is Result.FAILED
            assert LATCHED in (await qemu.resume(vm)).facts
            await qemu.do(ResumeVm(qemu.ticket(), vm.name, UNTIL, Reason.PLACED, unlatch=True))
            await qemu.see(vm, RUNNING, 1)
            assert await set_latch(qemu, vm, closed=False) is Result.DONE

    asyncio.run(story())


def test_a_failed_migration_leaves_the_latch_until_its_release(qemu: Qemu) -> None:
    async def fail(vm: Vm) -> None:
        to_itself = replace(migration(qemu, vm, qemu), paused=True)
        assert (await qemu.do(to_itself)).result is Result.FAILED

    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "failed")
            await fail(vm)
            assert await set_latch(qemu, vm, closed=False) is Result.DONE
            assert runs_after_a_dump(qemu, vm)
            await fail(vm)
            assert not runs_after_a_dump(qemu, vm)

    asyncio.run(story())


def test_a_lazy_qcow2_needs_a_common_lock(qemu: Qemu) -> None:
    async def latches_with(name: str, directory: str, lazy: str) -> Result:
        path = f"{directory}/{name}.qcow2"
        qemu.libvirtd.node.run(["qemu-img", "create", "-f", "qcow2", "-o", f"lazy_refcounts={lazy}", path, "1M"])
        qemu.libvirtd.node.run(["chmod", "666", path])
        qemu.options = ("-blockdev", f"node-name=more,driver=qcow2,file.driver=file,file.filename={path}")
        return await set_latch(qemu, await running(qemu, name), closed=True)

    async def story() -> None:
        async with opened(qemu):
            assert await latches_with("file", "/tmp", "on") is Result.DONE
            assert await latches_with("plain", "/dev/shm", "off") is Result.DONE
            assert await latches_with("lazy", "/dev/shm", "on") is Result.FAILED

    asyncio.run(story())


def test_a_qcow2_with_bitmaps_needs_a_common_lock(qemu: Qemu) -> None:
    async def latches_with(name: str, directory: str, persistent: bool) -> Result:
        path = f"{directory}/{name}.qcow2"
        qemu.libvirtd.node.run(["qemu-img", "create", "-f", "qcow2", path, "1M"])
        qemu.libvirtd.node.run(["chmod", "666", path])
        qemu.options = ("-blockdev", f"node-name=more,driver=qcow2,file.driver=file,file.filename={path}")
        vm = await running(qemu, name)
        bitmap = {"node": "more", "name": "daily", "persistent": persistent}
        add = json.dumps({"execute": "block-dirty-bitmap-add", "arguments": bitmap})
        assert "error" not in libvirt_qemu.qemuMonitorCommand(qemu.domain(vm), add, 0)
        return await set_latch(qemu, vm, closed=True)

    async def story() -> None:
        async with opened(qemu):
            assert await latches_with("locked", "/tmp", persistent=True) is Result.DONE
            assert await latches_with("volatile", "/dev/shm", persistent=False) is Result.DONE
            assert await latches_with("stored", "/dev/shm", persistent=True) is Result.FAILED

    asyncio.run(story())
