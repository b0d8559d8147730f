"""The cloud IP is always ordered after the node's own addresses, and removing it never removes another address."""

import errno
import socket

import pytest

from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.events import AddressGone
from unit.effects.conftest import drop, eventually, hold, opened

OWN = "10.9.0.1"
SUBNET = CloudAddress("10.9.0.5", 24, "vmbr0")
ALONE = CloudAddress("10.9.0.5", 32, "vmbr0")
WIDER = CloudAddress("10.9.0.5", 16, "vmbr0")
OTHER = CloudAddress("10.8.0.5", 24, "vmbr0")
ROUTES = ("route replace default via 10.9.0.254 dev vmbr0 onlink", "route replace 198.51.100.0/24 dev vmbr0")
TARGETS = ("10.9.0.2", "192.0.2.1", "198.51.100.1")
"""Three destinations: in the node's subnet, behind its gateway, and on-link but outside any of its subnets."""

OWNS = {
    "same subnet": (SUBNET, [f"addr add {OWN}/24 dev vmbr0"]),
    "cloud IP alone": (ALONE, [f"addr add {OWN}/24 dev vmbr0"]),
    "both alone": (ALONE, [f"addr add {OWN}/32 dev vmbr0"]),
    "other subnet": (OTHER, [f"addr add {OWN}/24 dev vmbr0"]),
    "wider subnet of the node": (SUBNET, [f"addr add {OWN}/16 dev vmbr0"]),
    "wider subnet of the cloud IP": (WIDER, [f"addr add {OWN}/24 dev vmbr0"]),
    "two addresses of the node in the subnet": (
        SUBNET,
        [f"addr add {OWN}/24 dev vmbr0", "addr add 10.9.0.7/24 dev vmbr0"],
    ),
    "two subnets of the node": (SUBNET, [f"addr add {OWN}/24 dev vmbr0", "addr add 10.7.0.1/24 dev vmbr0"]),
    "with a label": (SUBNET, [f"addr add {OWN}/24 dev vmbr0 label vmbr0:ring"]),
    "routes of NetworkManager": (
        SUBNET,
        [f"addr add {OWN}/24 dev vmbr0 noprefixroute", f"route replace 10.9.0.0/24 dev vmbr0 src {OWN} metric 425"],
    ),
}


def sources(segment):
    """Return the source addresses of the node's connections to TARGETS."""
    return {segment.node.show("route", "get", target)[0]["prefsrc"] for target in TARGETS}


@pytest.mark.parametrize("promote", ["0", "1"])
@pytest.mark.parametrize(("cloud", "network"), OWNS.values(), ids=OWNS)
def test_after_a_restart_of_the_network(segment, cloud, network, promote):
    """ifupdown flushes the device and then restores the node's addresses. The cloud IP is re-added between these steps."""
    segment.node.set("ipv4/conf/vmbr0/promote_secondaries", promote)
    segment.node.ip(*network, *ROUTES)
    own = segment.node.addresses("vmbr0")

    async def story():
        async with opened(cloud) as (effect, seen):
            await effect.perform(hold(cloud))
            assert sources(segment) == {OWN}
            segment.node.ip("addr flush dev vmbr0", "route flush dev vmbr0")
            await eventually(lambda: seen == [AddressGone()])
            await effect.perform(hold(cloud))
            segment.node.ip(*network, *ROUTES)
            await eventually(lambda: sources(segment) == {OWN})
            assert cloud.ip in dict(segment.node.addresses("vmbr0"))
            assert seen == [AddressGone()]
            await effect.perform(drop(cloud))
            assert segment.node.addresses("vmbr0") == own

    segment.node.run(story())


def test_alone_in_its_subnet_it_is_reached(segment):
    """The node has no address of its own in the cloud IP's subnet. The subnet is reachable again after a link down/up."""
    cloud = CloudAddress("10.9.0.5", 24, "vmbr0")
    segment.node.ip("addr add 10.7.0.1/24 dev vmbr0")
    before = segment.node.show("route")

    async def story():
        async with opened(cloud) as (effect, _):
            await effect.perform(hold(cloud))
            await eventually(lambda: reached(segment, cloud.ip))
            segment.node.ip("link set vmbr0 down", "link set vmbr0 up")
            await eventually(lambda: reached(segment, cloud.ip))
            await effect.perform(drop(cloud))
            assert segment.node.show("route") == before

    segment.node.run(story())


def reached(segment, address):
    """Return whether the peer gets a response from `address`. A refused connection counts as a response."""

    def connect():
        with socket.socket() as found:
            found.settimeout(2)
            return found.connect_ex((address, 9)) == errno.ECONNREFUSED

    return segment.peer.call(connect)
