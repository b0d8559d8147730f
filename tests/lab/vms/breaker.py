"""A program for a node: relays the connections of migrations, and stops at the point that a test has armed.

    source   a client's calls to this node's libvirtd, at SOCKET
    target   another node's calls to it, at PORT
    memory   the stream to an arriving QEMU

A point is a message, such as `target-finish-answer`. To arm it, make an empty file of that name in ORDERS. The relay renames
the file to REACHED, and holds the message until the test writes RESET or PASS into it.
"""

import contextlib
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from lab.vms.last_answer import FINISH, HEAD, LIBVIRTD, PORT

SOCKET = "/run/breaker.sock"
ORDERS = Path("/run/breaker")
REACHED = ORDERS / "reached"
RESET = "reset"
PASS = "pass"
CALLS = {302: "begin", 303: "prepare", 305: "perform", FINISH: "finish", 307: "confirm"}
"""REMOTE_PROC_DOMAIN_MIGRATE_*3_PARAMS."""
MEMORY_PORT = 16511
REDIRECT = f"""
add table ip breaker
add chain ip breaker memory {{ type nat hook prerouting priority 0; }}
add rule ip breaker memory tcp dport 49152-49215 redirect to {MEMORY_PORT}
"""
SO_ORIGINAL_DST = 80
SOME_PAGES = 100_000
"""In bytes. The firmware alone is larger."""
LAST_SECTION = b"globalstate"

Messages = Iterator[tuple[str, bytes]]
"""Each message follows the name of its point."""


def calls(side: str, line: socket.socket) -> Messages:
    with line.makefile("rb") as stream:
        while len(head := stream.read(HEAD.size)) == HEAD.size:
            size, _, _, number, is_answer = HEAD.unpack(head)
            call = CALLS.get(number, "other")
            way = "answer" if is_answer else "call"
            yield f"{side}-{call}-{way}", head + stream.read(size - HEAD.size)


def memory(line: socket.socket, sent: threading.Event) -> Messages:
    seen = b""
    while data := line.recv(SOME_PAGES):
        seen += data
        if LAST_SECTION in seen:
            sent.set()
            yield "memory-end", data
        elif len(seen) > SOME_PAGES:
            yield "memory-middle", data
        else:
            yield "memory-other", data


def receipts(line: socket.socket, sent: threading.Event) -> Messages:
    """The target's QEMU acknowledges the whole stream on its return path."""
    while data := line.recv(SOME_PAGES):
        yield "memory-receipt" if sent.is_set() else "memory-other", data


def order_at(point: str) -> str:
    try:
        (ORDERS / point).rename(REACHED)
    except FileNotFoundError:
        return PASS
    while not (order := REACHED.read_text()):
        time.sleep(0.01)
    REACHED.unlink()
    return order


def carry(messages: Messages, to: socket.socket) -> None:
    """The shutdown also ends the opposite direction, which reads from `to`."""
    with contextlib.suppress(OSError):
        for point, data in messages:
            if order_at(point) == RESET:
                break
            to.sendall(data)
    with contextlib.suppress(OSError):
        to.shutdown(socket.SHUT_RDWR)


def relay(side: str, client: socket.socket) -> None:
    if side == "memory":
        port, address = struct.unpack_from(">2xH4s", client.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, 16))
        server = socket.create_connection((socket.inet_ntoa(address), port))
        sent = threading.Event()
        forth = memory(client, sent)
        back = receipts(server, sent)
    else:
        server = socket.socket(socket.AF_UNIX)
        server.connect(LIBVIRTD)
        forth = calls(side, client)
        back = calls(side, server)
    spawn(carry, forth, server)
    spawn(carry, back, client)


def serve(side: str, listener: socket.socket) -> None:
    while True:
        with contextlib.suppress(OSError):  # the server is not there, so the client finds its connection closed
            relay(side, listener.accept()[0])


def spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments).start()


def main() -> None:
    subprocess.run(["nft", REDIRECT], check=True)
    spawn(serve, "target", socket.create_server(("", PORT)))
    spawn(serve, "memory", socket.create_server(("", MEMORY_PORT)))
    local = socket.create_server(SOCKET, family=socket.AF_UNIX)
    ORDERS.mkdir()
    serve("source", local)


if __name__ == "__main__":
    main()
