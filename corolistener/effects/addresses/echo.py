"""Sends an ICMP echo request through a given device (RFC 792; RFC 4443, 4.1)."""

import asyncio
import contextlib
import os
import socket
import struct

from corolistener.effects.addresses.frames import internet_checksum

REQUEST = 8
REPLY = 0
REQUEST6 = 128
REPLY6 = 129
PACKETS_MOST = 64


async def answers_ping(address: str, device: str, within_s: float) -> bool:
    """Return whether the address answers within `within_s`. Always takes that time."""
    six = ":" in address
    family, protocol = (socket.AF_INET6, socket.IPPROTO_ICMPV6) if six else (socket.AF_INET, socket.IPPROTO_ICMP)
    body = os.urandom(12)  # identifier, sequence number and data
    kind = bytes((REQUEST6 if six else REQUEST, 0))
    with contextlib.ExitStack() as stack:
        try:
            raw = stack.enter_context(socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol))
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            raw.connect((address, 0))  # the kernel then drops the packets of all other senders
            raw.send(kind + struct.pack("!H", internet_checksum(kind + body)) + body)  # the kernel replaces an IPv6 checksum
        except OSError:  # the device is down, or has no route to the address
            raw = None
        await asyncio.sleep(within_s)
        with contextlib.suppress(OSError):  # no more packets, or an ICMP error
            for _ in range(PACKETS_MOST):
                if raw is not None and _is_reply(raw.recv(128), body, six):
                    return True
    return False


def _is_reply(packet: bytes, body: bytes, six: bool) -> bool:
    """Return whether the packet is the echo reply that carries `body`. An IPv4 packet begins with its IP header, and an IPv6
    packet does not. So the message is read from the end."""
    return packet.endswith(body) and packet[-len(body) - 4 :][0] == (REPLY6 if six else REPLY)
