"""The latch on real QEMU (safety rule 54). A dump is a migration to a file, after which libvirt resumes the guest."""

import asyncio
import contextlib
import json
import socket
from dataclasses import replace
from typing import Any

import libvirt
import libvirt_qemu
import pytest

from corolistener.core.model.reports import Pause
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import LatchVm, ResumeVm
from corolistener.core.protocol.events import LATCHED, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import jobs
from corolistener.effects.vm.drivers import latch
from effects.vm.stages import RUNNING, SUSPENDED, UNTIL, Qemu, eventually, migration, opened, running

REJECTION = bytes.fromhex("0001 0004 00000001")
"""The last message of a target that cannot load the VM."""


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
            assert await set_latch(qemu, vm, closed=True) is Result.DONE
            assert not runs_after_a_dump(qemu, vm)
            qemu.domain(vm).jobStats(libvirt.VIR_DOMAIN_JOB_STATS_COMPLETED)  # libvirt forgets where the memory went
            assert await set_latch(qemu, vm, closed=False) is Result.FAILED
            assert LATCHED in (await qemu.resume(vm)).facts
            await qemu.do(ResumeVm(qemu.ticket(), vm.name, UNTIL, Reason.PLACED, unlatch=True))
            await qemu.see(vm, RUNNING, 1)
            assert await set_latch(qemu, vm, closed=False) is Result.DONE

    asyncio.run(story())


def test_a_guest_goes_on_if_only_a_dump_has_tripped_the_latch(qemu: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "STATUS", str(qemu.libvirtd.node.path(jobs.STATUS)))

    async def story() -> None:
        async with opened(qemu):
            vm = await running(qemu, "dumped")
            assert await set_latch(qemu, vm, closed=True) is Result.DONE
            assert not runs_after_a_dump(qemu, vm)
            await eventually(lambda: qemu.told.instances[vm.name].pause is Pause.NODE)
            assert (await qemu.resume(vm)).result is Result.DONE

    asyncio.run(story())


def test_a_spent_latch_does_not_count_as_closed(qemu: Qemu) -> None:
    """No daemon listens, so only `close` can replace the latch."""

    def ask(domain: libvirt.virDomain, command: str, **arguments: object) -> Any:
        return json.loads(libvirt_qemu.qemuMonitorCommand(domain, json.dumps({"execute": command, "arguments": arguments}), 0))

    async def story() -> None:
        vm = qemu.vm("spent")
        qemu.start_by_hand(vm)
        domain = qemu.domain(vm)
        latch.install(domain)
        ask(domain, "migrate-set-capabilities", capabilities=[{"capability": "return-path", "state": True}])
        with socket.create_server(str(qemu.libvirtd.node.path("/tmp/target")), family=socket.AF_UNIX) as target:
            qemu.libvirtd.node.path("/tmp/target").chmod(0o666)
            ask(domain, "migrate", uri="unix:/tmp/target")
            with target.accept()[0] as line:
                while b"vmsd_name" not in line.recv(1 << 20):  # the description of the devices follows the last page
                    pass
                line.sendall(REJECTION)
                await eventually(lambda: ask(domain, "query-migrate")["return"]["status"] == "failed")
        ask(domain, "migrate-set-capabilities", capabilities=[{"capability": "return-path", "state": False}])
        await eventually(lambda: ask(domain, "query-status")["return"]["running"])
        latch.install(domain)
        domain.suspend()
        assert "error" not in ask(domain, "cont")
        assert not runs_after_a_dump(qemu, vm)
        assert domain.isActive()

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


def test_only_the_target_of_a_fragile_image_is_told_to_wait(pair: tuple[Qemu, Qemu]) -> None:
    source, target = pair

    async def arrives_unlatched(name: str, lazy: str) -> bool:
        path = f"/dev/shm/{name}.qcow2"
        for stage in pair:
            stage.libvirtd.node.run(["qemu-img", "create", "-f", "qcow2", "-o", f"lazy_refcounts={lazy}", path, "1M"])
            stage.libvirtd.node.run(["chmod", "666", path])
        source.options = ("-blockdev", f"node-name=more,driver=qcow2,file.driver=file,file.filename={path}")
        vm = await running(source, name)
        action = replace(migration(source, vm, target), paused=True)
        if lazy == "on":
            assert "no lock" in (await source.do(action)).why
        assert (await source.do(replace(action, may_omit_latch=True))).result is Result.DONE
        await target.see(vm, SUSPENDED, 1)
        return target.told.instances[vm.name].unlatched

    async def story() -> None:
        async with opened(source), opened(target):
            assert await arrives_unlatched("fragile", lazy="on")
            assert not await arrives_unlatched("sturdy", lazy="off")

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
