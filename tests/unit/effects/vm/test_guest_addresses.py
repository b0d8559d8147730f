"""Guest agents on real libvirt, of which one hangs."""

import asyncio
import contextlib

import pytest
from lab import guest_agent
from lab.hypervisor import domain_xml
from lab.waiting import wait_for

from corolistener.effects.vm.guest_addresses import GuestAddresses
from corolistener.effects.vm.upkeep import BEHIND_S

from .stages import Qemu, eventually, opened

pytestmark = pytest.mark.long

CARD = f"<interface type='user'><mac address='{guest_agent.MAC}'/><model type='virtio'/><rom enabled='no'/></interface>"
NAMES = ("hung", "well")


@pytest.fixture
def stage(cluster):
    node = cluster.nodes[0]
    for name in NAMES:
        cluster.storage.create_image(name)
        node.hypervisor.define(name, guest_agent.with_agent(name, domain_xml(name).replace("</devices>", f"{CARD}</devices>")))
        node.hypervisor.virsh("start", name)
        guest_agent.start(node, name)
    wait_for(lambda: all(node.output(f"{guest_agent.UNIT}-{name}") for name in NAMES), "the agents listen")
    node.hypervisor.restart()
    for name in NAMES:
        node.hypervisor.virsh("qemu-agent-command", name, '{"execute": "guest-ping"}')
    guest_agent.hang(node, "hung")
    return Qemu(node.hypervisor)


def test_an_agent_that_hangs_holds_up_neither_the_addresses_nor_the_clock_of_another_guest(stage):
    async def story():
        seen = []
        with contextlib.closing(GuestAddresses(stage.uri, seen.append)) as addresses:
            addresses.set_watched_vms(NAMES)
            await eventually(lambda: seen and dict(seen[-1].addresses) == {"hung": (), "well": (guest_agent.ADDRESS,)}, seen)
        stage.libvirtd.virsh("suspend hung; suspend well")
        async with opened(stage):
            await asyncio.sleep(BEHIND_S)
            await asyncio.to_thread(stage.libvirtd.virsh, "resume hung; resume well")
            await eventually(lambda: guest_agent.times_set(stage.libvirtd.node, "well"), "its clock is set", 25)

    asyncio.run(story())
