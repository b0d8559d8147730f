"""Receives the kernel's messages about devices and addresses (rtnetlink(7)), and decodes them with pyroute2.

The `__init__` of pyroute2 imports all its protocols, and `unittest`: 7 MB. Its decoder alone takes 0.4 MB, and needs nothing
from there. So the package is registered without running that file, and the sockets are plain ones.
"""

import asyncio
import importlib.util
import os
import socket
import struct
import sys
from collections.abc import AsyncIterator, Iterator
from typing import Any

from corolistener.effects.addresses.requests import ADDRESS, DEVICE, ERROR, HEADER, REQUEST

if "pyroute2" not in sys.modules and (_package := importlib.util.find_spec("pyroute2")):
    sys.modules["pyroute2"] = importlib.util.module_from_spec(_package)

from pyroute2.netlink import NLM_F_DUMP, NLMSG_DONE, nla, nlmsg
from pyroute2.netlink.rtnl import (
    RTM_DELADDR,
    RTM_DELLINK,
    RTM_GETADDR,
    RTM_GETLINK,
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTMGRP_IPV4_IFADDR,
    RTMGRP_IPV6_IFADDR,
    RTMGRP_LINK,
)
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg

LINK_CAME, LINK_WENT, ADDRESS_CAME, ADDRESS_WENT = RTM_NEWLINK, RTM_DELLINK, RTM_NEWADDR, RTM_DELADDR
DATAGRAM_BYTES = 1 << 16


class _Device(nlmsg):  # type: ignore[misc]
    """struct ifinfomsg, with the attributes that we read (linux/if_link.h). pyroute2's class knows all of them: 1.3 MB."""

    fields = (("family", "B"), ("padding", "B"), ("type", "H"), ("index", "i"), ("flags", "I"), ("change", "I"))
    nla_map = (
        (1, "IFLA_ADDRESS", "cdata"),
        (3, "IFLA_IFNAME", "asciiz"),
        (5, "IFLA_LINK", "uint32"),
        (10, "IFLA_MASTER", "uint32"),
        (18, "IFLA_LINKINFO", "Driver"),
        (37, "IFLA_LINK_NETNSID", "int32"),
        (44, "IFLA_EVENT", "uint32"),
    )

    class Driver(nla):  # type: ignore[misc]
        nla_map = ((1, "IFLA_INFO_KIND", "asciiz"),)


CLASSES = {LINK_CAME: _Device, LINK_WENT: _Device, ADDRESS_CAME: ifaddrmsg, ADDRESS_WENT: ifaddrmsg}


def subscribed(queue_bytes: int) -> socket.socket:
    """Return a non-blocking socket that receives every change of a device or an address. Raises OSError."""
    line = _socket()
    line.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, queue_bytes)
    line.bind((0, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))
    return line


def received(line: socket.socket) -> list[tuple[int, Any]]:
    """Return the type and the content of each message in the next datagram. Raises OSError, also if there is no datagram."""
    return list(_decoded(line.recv(DATAGRAM_BYTES)))


async def dumped() -> AsyncIterator[tuple[int, Any]]:
    """Yield all devices and then all addresses, as if they had just been added. Raises OSError."""
    with _socket() as line:
        for asked, size in ((RTM_GETLINK, DEVICE.size), (RTM_GETADDR, ADDRESS.size)):
            line.send(HEADER.pack(HEADER.size + size, asked, REQUEST | NLM_F_DUMP, asked, 0) + bytes(size))
            done = False
            while not done:
                await asyncio.sleep(0)  # the kernel always has the next datagram ready, and a host may have 1,000 devices
                for kind, message in _decoded(await asyncio.get_running_loop().sock_recv(line, DATAGRAM_BYTES)):
                    done = kind == NLMSG_DONE
                    if not done:
                        yield kind, message


def _socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)


def _decoded(datagram: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the type and the content of each message; None for other types than CLASSES. Raises OSError for an error."""
    at = 0
    while at + HEADER.size <= len(datagram):
        length, kind, *_ = HEADER.unpack_from(datagram, at)
        if kind in (ERROR, NLMSG_DONE) and (code := -struct.unpack_from("=i", datagram, at + HEADER.size)[0]) > 0:
            raise OSError(code, os.strerror(code))
        message = None
        if kind in CLASSES:
            message = CLASSES[kind](datagram, offset=at)
            message.decode()
        yield kind, message
        at += max(length + 3 & ~3, HEADER.size)
