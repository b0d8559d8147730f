"""The floor of a clean stop: a program that removes the address at SIGTERM, and tells the heir through corosync.

It has no election, lease, keeper or log. Usage: `bare_handover.py holder|heir|other ADDRESS`.
"""

import asyncio
import contextlib
import ipaddress
import signal
import socket
import sys

from corolistener.corosync.cpg import Cpg, Delivered
from corolistener.effects.addresses.requests import Requests, Verb
from corolistener.host import realtime

HOLDING, RELEASED = b"holding", b"released"


async def serve(group: Cpg, role: str, address: str) -> None:
    """Hold the address or stand by. The holder returns when it has received its own release."""
    loop, left = asyncio.get_running_loop(), asyncio.Event()
    device, ip = socket.if_nametoindex("vmbr0"), ipaddress.ip_address(address)
    netlink = Requests()
    netlink.open()

    def announce(verb: Verb, message: bytes) -> None:
        netlink.ask(verb, device, ip, 24)
        group.mcast(message)

    def receive() -> None:
        for message in (each.message for each in group.dispatch() if isinstance(each, Delivered)):
            if role == "heir" and message == RELEASED:
                netlink.ask(Verb.ADD, device, ip, 24)
            elif role == "heir":
                with contextlib.suppress(OSError):  # at the first start, the heir does not have it
                    netlink.ask(Verb.REMOVE, device, ip, 24)
            elif role == "holder" and message == RELEASED:
                left.set()

    loop.add_reader(group.fileno(), receive)
    if role == "holder":
        loop.add_signal_handler(signal.SIGTERM, announce, Verb.REMOVE, RELEASED)
        announce(Verb.ADD, HOLDING)
    await left.wait()


if __name__ == "__main__":
    with Cpg() as joined:
        joined.join("bare")
        realtime.enter()
        asyncio.run(serve(joined, *sys.argv[1:]))
