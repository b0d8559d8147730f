"""Reading a VM's state takes time, so the instance may already have stopped when the result is processed."""

import asyncio

import libvirt

from ..stages import RUNNING, Libvirt, eventually, opened


def test_a_look_from_before_the_end_does_not_lose_its_cause(pretended: Libvirt) -> None:
    """If a stale read discarded the stop cause, a user's shutdown would count as a crash, and the VM would be restarted."""

    async def story() -> None:
        async with opened(pretended):
            vm = pretended.vm("web")
            await pretended.start(vm)
            await pretended.resume(vm)
            await pretended.see(vm, RUNNING, 1)
            effect = pretended.effect_
            before = effect._sights[vm.name]
            effect._ends.on_stopped_event(vm.name, libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN)
            effect._record_and_report_vm_state(vm.name, before)
            effect._record_and_report_vm_state(vm.name, None)
            await eventually(lambda: vm.name in pretended.told.ended, "its disks are flushed")
            assert pretended.told.ended[vm.name] is True

    asyncio.run(story())
