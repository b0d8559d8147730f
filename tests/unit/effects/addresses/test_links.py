"""Tests the cloud IP when its device is missing, appears, disappears, is down, or changes."""

import asyncio
from dataclasses import replace

import pytest

from corolistener.core.protocol.events import AddressConflict, AddressGone, DeviceCame, Result
from corolistener.effects.addresses import echo, links
from corolistener.effects.addresses.links import Link, Links
from corolistener.errors import EffectError
from unit.effects.conftest import BOTH, FOUR, NODAD, PEER_MAC, eventually, hold, opened

OWN = {False: ("10.77.0.1/24", "10.77.0.2/24"), True: ("fd77::1/64", "fd77::2/64")}


@BOTH
def test_the_device_is_missing_and_appears(segment, cloud):
    segment.node.ip("link del vmbr0")

    async def story():
        async with opened(cloud, ask_ms=50) as (effect, seen):
            assert not await effect.is_on_this_machine(cloud)
            with pytest.raises(EffectError, match="device vmbr0 does not exist"):
                await effect.perform(hold(cloud))
            segment.plug()
            await eventually(lambda: seen == [DeviceCame()])
            await effect.perform(hold(cloud))
            segment.peer.ip(f"addr add {cloud.ip}/{cloud.prefix} dev wire0 {NODAD[cloud]}")
            await eventually(lambda: AddressConflict(PEER_MAC) in seen)

    segment.node.run(story())


@BOTH
def test_the_device_vanishes_while_the_address_is_held(segment, cloud):
    async def story():
        async with opened(cloud) as (effect, seen):
            await effect.perform(hold(cloud))
            segment.node.ip("link del vmbr0")
            await eventually(lambda: seen)
            segment.plug()
            await eventually(lambda: len(seen) > 1)
            assert seen == [AddressGone(), DeviceCame()]
            await effect.perform(hold(cloud))
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]
            segment.node.ip("link set vmbr0 down", "link set vmbr0 name elsewhere", "link set elsewhere up")
            await eventually(lambda: seen[2:] == [AddressGone()])

    segment.node.run(story())


@pytest.mark.parametrize("cloud", [FOUR], ids=["IPv4"])  # the kernel removes IPv6 addresses of a device that goes down
def test_a_device_that_is_down_is_announced_when_it_is_up(segment, cloud, ear):
    segment.node.ip("link set vmbr0 down")

    async def story():
        async with opened(cloud) as (effect, _):
            outcome = await effect.perform(hold(cloud))
            assert (outcome.result, outcome.facts) == (Result.DONE, (("unannounced", "Network is down"),))
            await asyncio.sleep(1.2)
            assert ear.listen() == []
            segment.node.ip("link set vmbr0 up")
            await eventually(ear.listen)

    segment.node.run(story())


@BOTH
def test_a_bridge_with_a_new_mac_is_announced(segment, cloud, ear):
    async def story():
        async with opened(cloud) as (effect, _):
            await effect.perform(hold(cloud))
            await eventually(lambda: len(ear.listen()) == 3)
            segment.node.ip("link set vmbr0 address 02:00:00:00:00:11")
            await eventually(lambda: ear.listen()[3:4] == ["02:00:00:00:00:11"])

    segment.node.run(story())


def test_news_that_was_lost_is_asked_for(segment, monkeypatch):
    monkeypatch.setattr(links, "QUEUE_BYTES", 2048)

    async def story():
        async with opened(FOUR) as (effect, seen):
            await effect.perform(hold(FOUR))
            refreshed = []
            dump = effect._links._load_from_kernel

            async def counted():
                refreshed.append(1)
                await dump()

            effect._links._load_from_kernel = counted
            # The event loop is blocked during these changes, so the 2 KiB socket queue overflows early.
            segment.node.ip(
                *(f"link add tap{n} type veth peer name pat{n}" for n in range(50)),
                *(f"link del tap{n}" for n in range(50)),
                "link del vmbr0",
            )
            segment.plug()
            await eventually(lambda: len(seen) == 2)
            assert seen == [AddressGone(), DeviceCame()]
            assert refreshed
            await effect.perform(hold(FOUR))
            assert segment.node.addresses("vmbr0") == [(FOUR.ip, 32)]

    segment.node.run(story())


@BOTH
def test_an_address_answers_only_through_a_working_device(segment, cloud):
    async def story():
        assert not await echo.answers_ping(cloud.ip, "vmbr0", 0.1)
        segment.peer.ip(f"addr add {cloud.ip}/{cloud.prefix} dev wire0 {NODAD[cloud]}")
        segment.peer.ip(f"addr add {OWN[':' in cloud.ip][1]} dev wire0 {NODAD[cloud]}")
        segment.node.ip(f"addr add {OWN[':' in cloud.ip][0]} dev vmbr0 {NODAD[cloud]}")
        segment.node.ip(f"route replace {cloud.ip} dev vmbr0 src {OWN[':' in cloud.ip][0].partition('/')[0]}")
        assert any([await echo.answers_ping(cloud.ip, "vmbr0", 0.1) for _ in range(30)])
        assert not await echo.answers_ping(cloud.ip, "missing0", 0.1)

    segment.node.run(story())


def shown(found: list[dict]) -> set[Link]:
    """Return the devices that iproute2 has listed."""
    index = {each["ifname"]: each["ifindex"] for each in found}
    return {
        Link(
            each["ifindex"],
            each["ifname"],
            bytes.fromhex(each["address"].replace(":", "")) if each["link_type"] == "ether" else b"",
            False,
            "UP" in each["flags"],
            each.get("linkinfo", {}).get("info_kind", ""),
            index.get(each.get("master"), 0),
            index.get(each.get("link"), 0),
        )
        for each in found
    }


def test_notifications_and_a_dump_of_many_datagrams_agree_with_iproute2(segment):
    def seen(links: Links) -> set[Link]:
        return {replace(link, running=False) for link in links.all_devices()}

    async def story():
        told, asked = Links(lambda: None), Links(lambda: None)
        await told.open()
        for n in range(20):
            segment.node.ip(f"link add tap{n} master vmbr0 type veth peer name pat{n}", f"link set pat{n} up")
            told.process_notifications()
        await asked.open()
        assert seen(told) == seen(asked) == shown(segment.node.show("-details", "link"))
        await told.close()
        await asked.close()

    segment.node.run(story())
