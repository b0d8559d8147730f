"""Builds and sends the netlink requests that add an address to a device or remove it (rtnetlink(7)).

We do not use pyroute2 here. A request with pyroute2 took 2 to 6 ms after the process had been idle for half a second, mostly
because of cold CPU caches. The daemon is idle like that before every takeover. This module needs two system calls.

The kernel carries a request out and queues its answer before send() returns, so nothing here waits for an answer. If no answer
is queued, the answer was lost, and the read fails (ENOBUFS or EAGAIN). send() itself may wait for the kernel's lock on the
network configuration: usually for 0.02 ms. We measured at most 3 ms, while 300 devices were being deleted. No program can avoid
this wait, and socket timeouts do not apply to it.
"""

import os
import socket
import struct
from collections.abc import Callable
from enum import Enum

from corolistener.effects.addresses.frames import Ip

SOL_NETLINK, CAP_ACK, EXT_ACK = 270, 10, 11  # constants from linux/netlink.h that Python's socket module does not define
HEADER = struct.Struct("=IHHII")
"""struct nlmsghdr: length, type, flags, sequence number, port."""
ADDRESS = struct.Struct("=BBBBI")
"""struct ifaddrmsg: family, prefix length, flags, scope, index."""
ATTRIBUTE = struct.Struct("=HH")
"""struct nlattr: length including this header, type. The value is padded to a multiple of 4 bytes."""
DEVICE = struct.Struct("=BxHiII")
"""struct ifinfomsg: family, type, index, flags, changed flags."""
REQUEST, ACK, REPLACE, EXCLUSIVE, CREATE = 0x1, 0x4, 0x100, 0x200, 0x400
IFA_ADDRESS, IFA_LOCAL, IFA_CACHEINFO = 1, 2, 6
NODAD, FOREVER = 0x02, 0xFFFFFFFF
ROUTE = struct.Struct("=BBBBBBBBI")
"""struct rtmsg: family, lengths of destination and source, type of service, table, protocol, scope, type, flags."""
RTA_DST, RTA_OIF, RTA_PRIORITY, RTA_PREFSRC = 1, 4, 6, 7
NEW_ROUTE, MAIN_TABLE, BY_ADDRESS, ON_LINK, UNICAST = 24, 254, 2, 253, 1
SET_DEVICE, NESTED = 19, 0x8000
IFLA_AF_SPEC, IFLA_INET_CONF, PROMOTE_SECONDARIES = 26, 1, 20
ERROR, EXPLAINED, EXPLANATION = 2, 0x200, 1
TYPE_MASK = 0x3FFF
ANSWER_BYTES = 4096


class Verb(Enum):
    """Type and flags of the request."""

    ADD = (20, REQUEST | ACK | CREATE | EXCLUSIVE)
    CHANGE = (20, REQUEST | ACK | REPLACE)
    REMOVE = (21, REQUEST | ACK)


def request(verb: Verb, index: int, ip: Ip, prefix: int, number: int, peer: bytes = b"") -> bytes:
    """Encode a request that adds `ip` to the device `index`, or removes `ip`. `number` is a 32-bit sequence number.

    `peer`: the other end, if the address is point-to-point.

    For IPv6, duplicate address detection is skipped, because that check would make the address unusable for a second. The
    address is also marked as deprecated, so that the node's own connections do not use it as their source. Such connections
    would break when the address moves. An IPv4 address is used as a source only if it is the first address in its subnet.
    """
    family, flags = (socket.AF_INET, 0) if ip.version == 4 else (socket.AF_INET6, NODAD)
    body = (
        ADDRESS.pack(family, prefix, flags, 0, index)
        + _attribute(IFA_LOCAL, ip.packed)
        + _attribute(IFA_ADDRESS, peer or ip.packed)
    )
    if ip.version == 6:
        body += _attribute(IFA_CACHEINFO, struct.pack("=IIII", 0, FOREVER, 0, 0))
    return _message(*verb.value, number, body)


def route(index: int, ip: Ip, prefix: int, number: int) -> bytes:
    """Encode a request that adds a route to the IPv4 subnet of `ip` on the device `index`, with `ip` as source.

    The route is the same as the route that the kernel creates for an address with this prefix length, but has the lowest
    priority. The kernel removes the route together with `ip`, or when the device goes down.
    """
    subnet = int.from_bytes(ip.packed) >> 32 - prefix << 32 - prefix
    body = ROUTE.pack(socket.AF_INET, prefix, 0, 0, MAIN_TABLE, BY_ADDRESS, ON_LINK, UNICAST, 0)
    body += _attribute(RTA_DST, subnet.to_bytes(4)) + _attribute(RTA_PREFSRC, ip.packed)
    body += _attribute(RTA_OIF, struct.pack("=I", index)) + _attribute(RTA_PRIORITY, struct.pack("=I", FOREVER))
    return _message(NEW_ROUTE, REQUEST | ACK | CREATE | EXCLUSIVE, number, body)


def promotion(index: int, number: int) -> bytes:
    """Encode a request that makes the kernel keep the secondary IPv4 addresses of a device when their primary is removed.

    This is the device's setting promote_secondaries. We set it by netlink, because /proc/sys is read-only in some containers.
    """
    setting = _attribute(PROMOTE_SECONDARIES, struct.pack("=I", 1))
    for kind in (IFLA_INET_CONF, socket.AF_INET, IFLA_AF_SPEC):
        setting = _attribute(kind | NESTED, setting)
    return _message(SET_DEVICE, REQUEST | ACK, number, DEVICE.pack(socket.AF_UNSPEC, 0, index, 0, 0) + setting)


def _message(kind: int, flags: int, number: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, flags, number, 0) + body


def _attribute(kind: int, value: bytes) -> bytes:
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value


def refusal(answer: bytes, number: int) -> OSError | None:
    """Return the kernel's error for request `number`, or None if the request succeeded.

    Raises LookupError if `answer` belongs to a different request.
    """
    _, kind, flags, answered, _ = HEADER.unpack_from(answer)
    if (kind, answered) != (ERROR, number):
        raise LookupError
    code = -struct.unpack_from("=i", answer, HEADER.size)[0]
    if code == 0:
        return None
    words = _explanation(answer) if flags & EXPLAINED else ""
    return OSError(code, words or os.strerror(code))


def _explanation(answer: bytes) -> str:
    """Return the kernel's error text. In the answer, the text follows the header, the error code and the request's header."""
    at = HEADER.size + 4 + HEADER.size
    while at + ATTRIBUTE.size <= len(answer):
        length, kind = ATTRIBUTE.unpack_from(answer, at)
        if kind & TYPE_MASK == EXPLANATION:
            return answer[at + ATTRIBUTE.size : at + length].rstrip(b"\0").decode(errors="replace")
        at += max(length + 3 & ~3, ATTRIBUTE.size)
    return ""


class Requests:
    """Sends requests on a separate socket, so that their answers never queue behind notifications."""

    def __init__(self) -> None:
        self._number = 0

    def open(self) -> None:
        """Open the socket. Raises OSError if netlink is not available."""
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
        for option in (CAP_ACK, EXT_ACK):
            self._socket.setsockopt(SOL_NETLINK, option, 1)
        self._socket.bind((0, 0))

    def close(self) -> None:
        self._socket.close()

    def ask(self, verb: Verb, index: int, ip: Ip, prefix: int, peer: bytes = b"") -> None:
        """Carry out one request. Raises OSError with the kernel's message if the request was refused or not answered."""
        self._carry_out(lambda number: request(verb, index, ip, prefix, number, peer))

    def route(self, index: int, ip: Ip, prefix: int) -> None:
        """Add a route to the IPv4 subnet of `ip` on the device `index`. Raises OSError if the request fails."""
        self._carry_out(lambda number: route(index, ip, prefix, number))

    def promote(self, index: int) -> None:
        """Make the device `index` keep its secondary addresses when the primary is removed. Raises OSError on failure."""
        self._carry_out(lambda number: promotion(index, number))

    def _carry_out(self, request: Callable[[int], bytes]) -> None:
        try:
            refused = self._exchange(request)
        except OSError:
            # A broken socket does not recover. Open a new socket, so that the lane's retry of the action can succeed.
            self.close()
            self.open()
            raise
        if refused:
            raise refused

    def _exchange(self, request: Callable[[int], bytes]) -> OSError | None:
        self._number = self._number % 0xFFFFFFFF + 1
        self._socket.send(request(self._number))
        while True:
            try:
                return refusal(self._socket.recv(ANSWER_BYTES), self._number)
            except LookupError:
                continue  # skip a late answer to an earlier request
