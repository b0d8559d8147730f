"""A real QEMU loses the latch that 0.8.0 has left in it. A dump trips the latch, like a migration or a snapshot."""

import asyncio
import contextlib
import json

import libvirt
import libvirt_qemu
import pytest

from corolistener.core.protocol.events import Result
from corolistener.effects.vm import jobs
from unit.effects.vm.stages import eventually, opened, running

LATCH = {
    "node-name": "corolistener-latch",
    "driver": "file",
    "filename": "/sys/devices/system/cpu/online",
    "read-only": True,
    "locking": "off",
    "x-check-cache-dropped": True,
}
ADD_LATCH = json.dumps({"execute": "blockdev-add", "arguments": LATCH})
LIST_NODES = json.dumps({"execute": "query-named-block-nodes"})


@pytest.fixture(autouse=True)
def status_of_the_node(qemu, monkeypatch):
    monkeypatch.setattr(jobs, "STATUS", str(qemu.libvirtd.node.path(jobs.STATUS)))


def runs_after_a_dump(domain):
    with contextlib.suppress(libvirt.libvirtError):
        domain.coreDump("/tmp/dump")
    return domain.state()[0] == libvirt.VIR_DOMAIN_RUNNING


def test_a_new_daemon_removes_the_latch_of_a_running_guest(qemu):
    vm = qemu.vm("left")
    qemu.start_by_hand(vm)
    domain = qemu.domain(vm)
    libvirt_qemu.qemuMonitorCommand(domain, ADD_LATCH, 0)

    async def story():
        async with opened(qemu):
            await eventually(lambda: LATCH["node-name"] not in libvirt_qemu.qemuMonitorCommand(domain, LIST_NODES, 0))

    asyncio.run(story())
    assert runs_after_a_dump(domain)


def test_a_guest_that_the_latch_has_caught_is_resumed_and_no_other_is_tainted(qemu):
    async def story():
        async with opened(qemu):
            vm = await running(qemu, "caught")
            assert not jobs.has_got_monitor_command(vm.name)
            libvirt_qemu.qemuMonitorCommand(qemu.domain(vm), ADD_LATCH, 0)
            await qemu.suspend(vm)
            qemu.domain(vm).coreDump("/tmp/dump")
            with pytest.raises(libvirt.libvirtError, match="mmap failed"):
                qemu.domain(vm).resume()
            assert (await qemu.resume(vm)).result is Result.DONE

    asyncio.run(story())
