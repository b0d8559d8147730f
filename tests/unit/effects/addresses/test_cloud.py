"""The cloud IP on a real device of a real kernel, with a real neighbour on the wire."""

import asyncio
import socket
import subprocess
import sys
import time

import pytest

from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.events import AddressGone, Result
from corolistener.effects.addresses import cloud as announcer
from corolistener.errors import EffectError
from unit.effects.conftest import BOTH, FOUR, GHOST, NODE_MAC, SIX, announce, drop, eventually, hold, opened


@BOTH
def test_neighbours_learn_where_the_address_is(segment, cloud):
    segment.peer.ip(f"neigh replace {cloud.ip} lladdr {GHOST} dev wire0 nud reachable")

    async def story():
        async with opened(cloud) as (effect, _):
            outcome = await effect.perform(hold(cloud))
            assert (outcome.result, outcome.facts) == (Result.DONE, ())
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]
            await eventually(lambda: segment.peer.neighbour(cloud.ip, "wire0") == NODE_MAC)

    segment.node.run(story())


@BOTH
def test_three_announcements(segment, cloud, ear):
    async def story():
        async with opened(cloud) as (effect, seen):
            await effect.perform(hold(cloud))
            assert ear.listen() == [NODE_MAC], "the first one is out before the action has ended"
            await eventually(lambda: len(ear.listen()) == 3)
            await effect.perform(announce(cloud))
            await eventually(lambda: len(ear.listen()) == 6)
            assert seen == []

    segment.node.run(story())
    assert set(ear.macs) == {NODE_MAC}


@BOTH
def test_a_dropped_address_is_not_announced(segment, cloud, ear, monkeypatch):
    monkeypatch.setattr(announcer, "AGAIN_MS", (400, 450))

    async def story():
        async with opened(cloud) as (effect, seen):
            began = time.monotonic()
            await effect.perform(hold(cloud))
            outcome = await effect.perform(drop(cloud))
            due = sum(after <= (time.monotonic() - began) * 1000 for after in announcer.AGAIN_MS)  # 0 unless the machine stalls
            said = len(ear.listen())
            assert 1 <= said <= 1 + due
            assert (outcome.result, outcome.facts) == (Result.DONE, ())
            assert segment.node.addresses("vmbr0") == []
            with pytest.raises(EffectError, match="is not on vmbr0"):
                await effect.perform(announce(cloud))
            await asyncio.sleep(0.6)
            assert seen == []
            assert ear.listen() == [NODE_MAC] * said

    segment.node.run(story())


@BOTH
def test_dropping_what_is_not_there_is_done(segment, cloud):
    async def story():
        async with opened(cloud) as (effect, _):
            outcome = await effect.perform(drop(cloud))
            assert (outcome.result, outcome.facts) == (Result.DONE, (("absent", "yes"),))
            nowhere = CloudAddress(cloud.ip, cloud.prefix, "vmbr9")
            outcome = await effect.perform(drop(nowhere))
            assert (outcome.result, outcome.facts) == (Result.DONE, (("absent", "yes"),))

    segment.node.run(story())


@BOTH
def test_an_address_already_there_is_kept(segment, cloud, ear):
    segment.node.ip(f"addr add {cloud.ip}/{cloud.prefix} dev vmbr0")

    async def story():
        async with opened(cloud) as (effect, seen):
            assert await effect.is_on_this_machine(cloud)
            for _ in range(2):
                outcome = await effect.perform(hold(cloud))
                assert (outcome.result, outcome.facts) == (Result.DONE, (("kept", "yes"),))
            assert seen == []
            await effect.perform(drop(cloud))
            assert not await effect.is_on_this_machine(cloud)

    segment.node.run(story())
    assert ear.listen()[:2] == [NODE_MAC, NODE_MAC], "an address that is kept is announced like a new one"
    assert segment.node.addresses("vmbr0") == []


@BOTH
def test_the_same_address_with_another_prefix_is_kept_and_dropped(segment, cloud):
    segment.node.ip(f"addr add {cloud.ip}/{cloud.prefix - 8} dev vmbr0")

    async def story():
        async with opened(cloud) as (effect, _):
            outcome = await effect.perform(hold(cloud))
            assert outcome.facts == (("kept", "yes"), ("prefix", str(cloud.prefix - 8)))
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix - 8)]
            await effect.perform(drop(cloud))
            assert segment.node.addresses("vmbr0") == []

    segment.node.run(story())


@BOTH
def test_only_others_make_it_gone(segment, cloud):
    async def story():
        async with opened(cloud) as (effect, seen):
            for _ in range(20):
                await effect.perform(hold(cloud))
                await effect.perform(drop(cloud))
            await effect.perform(hold(cloud))
            await asyncio.sleep(0.2)
            assert seen == []
            segment.node.ip(f"addr del {cloud.ip}/{cloud.prefix} dev vmbr0")
            await eventually(lambda: seen == [AddressGone()])
            await effect.perform(hold(cloud))
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]

    segment.node.run(story())


def test_the_nodes_own_address_survives_ours_in_the_same_subnet(segment):
    segment.node.set("ipv4/conf/vmbr0/promote_secondaries", "0")
    cloud = CloudAddress("10.9.0.5", 24, "vmbr0")

    async def story():
        async with opened(cloud) as (effect, _):
            await effect.perform(hold(cloud))
            segment.node.ip("addr add 10.9.0.1/24 dev vmbr0")
            await effect.perform(drop(cloud))

    segment.node.run(story())
    assert segment.node.addresses("vmbr0") == [("10.9.0.1", 24)]


def test_an_ipv6_address_serves_at_once_but_is_nobodys_source(segment):
    async def story():
        async with opened(SIX) as (effect, _):
            await effect.perform(hold(SIX))
            info = next(
                info for info in segment.node.show("addr", "show", "dev", "vmbr0")[0]["addr_info"] if info["local"] == SIX.ip
            )
            assert not info.get("tentative")
            assert info.get("deprecated") is True
            with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as found:
                found.bind((SIX.ip, 0))

    segment.node.run(story())


def test_ipv6_switched_off_on_the_device(segment):
    segment.node.set("ipv6/conf/vmbr0/disable_ipv6", "1")

    async def story():
        async with opened(SIX) as (effect, _):
            with pytest.raises(EffectError, match="disable_ipv6"):
                await effect.perform(hold(SIX))
            segment.node.set("ipv6/conf/vmbr0/disable_ipv6", "0")
            await effect.perform(hold(SIX))

    segment.node.run(story())


def test_another_address_takes_the_place_of_the_first(segment):
    other = CloudAddress("10.9.0.6", 32, "wire1")

    async def story():
        async with opened(FOUR) as (effect, seen):
            await effect.perform(hold(FOUR))
            await effect.perform(drop(FOUR))
            await effect.perform(hold(other))
            assert segment.node.addresses("wire1") == [("10.9.0.6", 32)]
            segment.node.ip("link del vmbr0")
            segment.node.ip("addr del 10.9.0.6/32 dev wire1")
            await eventually(lambda: seen)
            assert seen == [AddressGone()]

    segment.node.run(story())


@BOTH
def test_given_up_in_the_middle_it_goes_on_working(segment, cloud):
    async def story():
        async with opened(cloud) as (effect, _):
            for turns in range(6):
                task = asyncio.ensure_future(effect.perform(hold(cloud)))
                for _ in range(turns):
                    await asyncio.sleep(0)
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
                await effect.perform(drop(cloud))
                assert segment.node.addresses("vmbr0") == []
            await effect.perform(hold(cloud))
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]

    segment.node.run(story())


def test_without_rights_the_remedy_is_named(segment):
    program = (
        "import asyncio, sys\n"
        "from corolistener.effects.addresses.cloud import Addresses\n"
        "from corolistener.errors import EffectError\n"
        "try:\n    asyncio.run(Addresses(None, print).open())\n"
        "except EffectError as error:\n    sys.exit(str(error))\n"
    )
    argv = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--reuid=65534", "--regid=65534", "--clear-groups"]
    done = subprocess.run([*argv, sys.executable, "-c", program], capture_output=True, text=True, cwd="/")
    if "Permission denied" in done.stderr and "CAP_NET" not in done.stderr:
        pytest.skip("this checkout cannot be read by another user")
    assert "CAP_NET_ADMIN" in done.stderr
