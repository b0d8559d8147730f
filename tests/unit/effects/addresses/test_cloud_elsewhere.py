"""Tests for a cloud IP that another program has added to this machine, on any device and with any prefix length or flags."""

import socket
from ipaddress import ip_address

import pytest

from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.events import AddressAppeared, AddressConflict, Result
from unit.effects.conftest import BOTH, FOUR, PEER_MAC, SIX, drop, eventually, hold, opened


@BOTH
@pytest.mark.parametrize("device", ["vmbr0", "other0", "lo"])
def test_another_program_adds_it(segment, cloud, device):
    segment.node.ip("link add other0 type veth peer name other1", "link set other0 up")

    async def story():
        async with opened(cloud) as (effect, seen):
            segment.node.ip(f"addr add {cloud.ip}/{cloud.prefix - 8} dev {device}")
            await eventually(lambda: seen == [AddressAppeared(device, cloud.prefix - 8)])
            assert (await effect.perform(drop(cloud))).result is Result.DONE
            assert segment.node.addresses(device) == []
            await effect.perform(hold(cloud))
            segment.node.ip(f"addr add {cloud.ip}/{cloud.prefix} dev other1")
            await eventually(lambda: seen[1:] == [AddressAppeared("other1", cloud.prefix)])
            outcome = await effect.perform(hold(cloud))
            assert outcome.facts == (("kept", "yes"), ("removed_from", "other1"))
            assert segment.node.addresses("other1") == []
            assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]
            assert len(seen) == 2

    segment.node.run(story())


def test_it_was_there_before_the_daemon(segment):
    segment.node.ip("link add other0 type veth peer name other1", f"addr add {FOUR.ip}/24 dev other0")

    async def story():
        async with opened(FOUR) as (effect, seen):
            assert await effect.is_on_this_machine(FOUR), "this process must let go of it, or hold it"
            await effect.perform(hold(FOUR))
            assert segment.node.addresses("other0") == []
            assert seen == []

    segment.node.run(story())


def test_new_settings_name_an_address_that_is_here(segment):
    other = CloudAddress("10.9.0.6", 24, "wire1")
    segment.node.ip("addr add 10.9.0.6/24 dev vmbr0")

    async def story():
        async with opened(FOUR) as (effect, seen):
            await effect.perform(hold(FOUR))
            effect.configure(other)
            assert seen == [AddressAppeared("vmbr0", 24)]
            await effect.perform(drop(FOUR))
            await effect.perform(drop(other))
            assert segment.node.addresses("vmbr0") == []
            assert len(seen) == 1

    segment.node.run(story())


def test_it_was_the_first_of_its_subnet(segment):
    """If the cloud IP is the primary address of its subnet, a plain removal would also remove the node's own address."""
    segment.node.set("ipv4/conf/vmbr0/promote_secondaries", "0")

    async def story():
        async with opened(FOUR) as (effect, _):
            segment.node.ip(f"addr add {FOUR.ip}/24 dev vmbr0", "addr add 10.9.0.1/24 dev vmbr0")
            await effect.perform(drop(FOUR))
            assert segment.node.addresses("vmbr0") == [("10.9.0.1", 24)]

    segment.node.run(story())


FORMS = {
    "label": (FOUR, f"{FOUR.ip}/32 dev vmbr0 label vmbr0:1"),
    "scope link": (FOUR, f"{FOUR.ip}/32 dev vmbr0 scope link"),
    "scope host": (FOUR, f"{FOUR.ip}/32 dev vmbr0 scope host"),
    "no route": (FOUR, f"{FOUR.ip}/24 dev vmbr0 noprefixroute"),
    "point to point": (FOUR, f"{FOUR.ip} peer 10.9.0.77/32 dev vmbr0"),
    "lifetime": (FOUR, f"{FOUR.ip}/32 dev vmbr0 valid_lft 1000 preferred_lft 1000"),
    "IPv6 source": (SIX, f"{SIX.ip}/64 dev vmbr0 nodad"),
    "IPv6 no route": (SIX, f"{SIX.ip}/64 dev vmbr0 nodad noprefixroute"),
    "IPv6 lifetime": (SIX, f"{SIX.ip}/128 dev vmbr0 valid_lft 1000 preferred_lft 1000"),
}


@pytest.mark.parametrize(("cloud", "form"), FORMS.values(), ids=FORMS)
def test_in_another_form_it_is_held_and_dropped(segment, cloud, form):
    own = [("10.9.0.1", 24), ("fd09::1", 64)]
    segment.node.ip("addr add 10.9.0.1/24 dev vmbr0", "addr add fd09::1/64 dev vmbr0 nodad", f"addr add {form}")

    async def story():
        async with opened(cloud) as (effect, seen):
            await effect.perform(hold(cloud))
            assert source(segment, cloud) in ("10.9.0.1", "fd09::1")
            await effect.perform(drop(cloud))
            assert segment.node.addresses("vmbr0") == own
            assert seen == []

    segment.node.run(story())


def source(segment, cloud):
    """Return the source address of the node's connections to the subnet of the cloud IP."""

    def connect():
        with socket.socket(socket.AF_INET if cloud is FOUR else socket.AF_INET6, socket.SOCK_DGRAM) as found:
            found.connect((str(ip_address(cloud.ip) + 1), 9))
            return found.getsockname()[0]

    return segment.node.call(connect)


def test_the_kernel_found_a_duplicate(segment):
    """Duplicate address detection disabled the address before this node became master.

    The node makes the address usable again, and reports the conflict with the other machine.
    """
    segment.peer.ip(f"addr add {SIX.ip}/64 dev wire0 nodad")
    segment.node.ip(f"addr add {SIX.ip}/64 dev vmbr0")

    async def story():
        async with opened(SIX, ask_ms=50) as (effect, seen):
            await eventually(lambda: flags(segment).get("dadfailed"))
            await effect.perform(hold(SIX))
            assert not {"dadfailed", "tentative"} & flags(segment).keys()
            await eventually(lambda: AddressConflict(PEER_MAC) in seen)

    segment.node.run(story())


def test_the_kernel_finds_a_duplicate_while_it_is_held(segment):
    """Another program has added the address again, with duplicate address detection."""
    segment.peer.ip(f"addr add {SIX.ip}/64 dev wire0 nodad")

    async def story():
        async with opened(SIX) as (effect, _):
            await effect.perform(hold(SIX))
            segment.node.ip(f"addr del {SIX.ip}/128 dev vmbr0", f"addr add {SIX.ip}/64 dev vmbr0")
            await eventually(lambda: flags(segment) and not {"dadfailed", "tentative"} & flags(segment).keys())

    segment.node.run(story())


def flags(segment):
    """Return the attributes that `ip` shows for the IPv6 cloud IP on vmbr0. Empty if the address is missing."""
    shown = segment.node.show("addr", "show", "dev", "vmbr0")[0]["addr_info"]
    return next((info for info in shown if info["local"] == SIX.ip), {})
