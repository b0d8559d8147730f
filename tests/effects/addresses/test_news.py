"""Tests the decoding of the kernel's messages about devices and addresses."""

import errno
import socket
import struct
from dataclasses import replace

import pytest

from corolistener.effects.addresses import news
from corolistener.effects.addresses.links import Link, Links
from corolistener.effects.addresses.requests import ERROR, HEADER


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
        return {replace(link, running=False) for link in links.all()}

    async def story():
        told, asked = Links(lambda: None), Links(lambda: None)
        await told.open()
        for n in range(20):
            segment.node.ip(f"link add tap{n} master vmbr0 type veth peer name pat{n}", f"link set pat{n} up")
            told.read()
        await asked.open()
        assert seen(told) == seen(asked) == shown(segment.node.show("-details", "link"))
        await told.close()
        await asked.close()

    segment.node.run(story())


def test_the_attributes_have_the_numbers_of_the_whole_table_of_pyroute2():
    from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg

    ours = {number: name for number, name, _ in news.CLASSES[news.LINK_CAME].nla_map}
    assert ours == {number: ifinfmsg.nla_map[number][0] for number in ours}


@pytest.mark.parametrize("kind", [ERROR, news.NLMSG_DONE])
def test_a_dump_that_failed_is_not_taken_for_a_complete_one(kind):
    kernel, line = socket.socketpair(type=socket.SOCK_DGRAM)
    with kernel, line:
        kernel.send(HEADER.pack(HEADER.size + 4, kind, 0, 0, 0) + struct.pack("=i", -errno.ENOMEM))
        with pytest.raises(OSError, match="Cannot allocate memory"):
            news.received(line)
