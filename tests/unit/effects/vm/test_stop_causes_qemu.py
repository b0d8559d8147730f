"""Tests the reported stop causes on real libvirt, when many instances stop at once on a loaded machine."""

import asyncio
import multiprocessing
import time
from collections.abc import Iterator
from contextlib import contextmanager

from corolistener.core.protocol.events import InstanceChanged

from .stages import RUNNING, Qemu, eventually, opened

VMS, AT_A_TIME, ROUNDS = 8, 4, 3


def _busy() -> None:
    while True:
        pass


@contextmanager
def load(processes: int) -> Iterator[None]:
    """Run busy-loop processes to load the CPUs."""
    workers = [multiprocessing.get_context("fork").Process(target=_busy, daemon=True) for _ in range(processes)]
    for each in workers:
        each.start()
    try:
        yield
    finally:
        for each in workers:
            each.kill()
            each.join()


def test_what_users_destroy_and_undefine_is_never_told_as_a_crash(qemu: Qemu) -> None:
    """The VM disappears from libvirt's list before its stop event is read. The first reported cause must still be correct."""

    async def story() -> None:
        async with opened(qemu):
            machines = [qemu.vm(f"end{number}") for number in range(VMS)]
            for _ in range(ROUNDS):
                for vm in machines:
                    await asyncio.to_thread(qemu.start_by_hand, vm)
                for vm in machines:
                    await qemu.see(vm, RUNNING)
                begun = len(qemu.told.events)
                with load(2):
                    for first in range(0, VMS, AT_A_TIME):
                        await asyncio.gather(*(asyncio.to_thread(end, qemu, vm.name) for vm in machines[first:][:AT_A_TIME]))
                    await eventually(
                        lambda begun=begun: len(causes(qemu, begun)) == VMS, lambda begun=begun: causes(qemu, begun)
                    )
                told = [
                    each for each in qemu.told.events[begun:] if isinstance(each, InstanceChanged) and each.instance is None
                ]
                assert [each.name for each in told if each.by_user is False] == []
                assert set(causes(qemu, begun).values()) == {True}
                for vm in machines:
                    qemu.told.ended.pop(vm.name, None)

    asyncio.run(story())


def causes(stage: Qemu, begun: int) -> dict[str, bool]:
    """Return the causes reported since event number `begun`."""
    ends = [each for each in stage.told.events[begun:] if isinstance(each, InstanceChanged) and each.instance is None]
    return {each.name: each.by_user for each in ends if each.by_user is not None}


def end(stage: Qemu, name: str) -> None:
    domain = stage.hand.lookupByName(name)
    domain.destroy()
    time.sleep(0)
    domain.undefine()
