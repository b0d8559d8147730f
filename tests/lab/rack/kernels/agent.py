"""Runs on each kernel, and forks a process for each connection. The first message names its role.

A message is a line with a pickle in hexadecimal. The arguments are those of mirror_agent.py.
"""

import asyncio
import contextlib
import mmap
import os
import pickle
import signal
import socket
import sys
import time
from pathlib import Path

from mirror_agent import effect_of, outcome_of

from corolistener.effects.mirror import names, run_files

BLOCK = 4096
LOOK_S = 0.2
TRAIL = range(4 << 20, 16 << 20, BLOCK)
"""Each write is followed by one to such a block. Otherwise a paused resync ends, because its blocks are overwritten."""


def send(message):
    os.write(1, pickle.dumps(message).hex().encode() + b"\n")


def receive(stream):
    line = stream.readline()
    if not line:
        os._exit(0)
    return pickle.loads(bytes.fromhex(line.decode()))


async def daemon(stream, me, cidr, handler):
    """Post listings, and carry out actions. The end of the connection is the daemon's death."""
    effect = effect_of(me, cidr, handler, send)
    tasks = set()

    async def perform(action):
        send((action.ticket, await outcome_of(effect, action)))

    effect.open()
    while True:
        tasks.add(asyncio.create_task(perform(await asyncio.to_thread(receive, stream))))


def guest(stream, path, offsets):
    """Keep a mirror open, like QEMU. None reads all blocks, and (place, number) writes one. An error is answered with None."""
    device = None
    block = mmap.mmap(-1, BLOCK)

    def read(offset):
        os.preadv(device, [block], offset)
        return int.from_bytes(block[:], "little")

    def write(place, number):
        block[:] = number.to_bytes(BLOCK, "little")
        send(os.pwritev(device, [block], offsets[place]))
        with contextlib.suppress(OSError):
            os.pwritev(device, [block], TRAIL[number.bit_length() % len(TRAIL)])

    while True:
        if device is None:
            with contextlib.suppress(OSError):
                device = os.open(path, os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
        request = receive(stream)
        try:
            if device is None:
                send(None)
            elif request is None:
                send([read(each) for each in offsets])
            else:
                write(*request)
        except OSError:
            send(None)


def devices():
    """Return what the kernel and the handler's files say about each mirror, by its id."""
    if not os.path.exists("/proc/drbd"):
        return {}
    lines = {line.split(":")[0].strip(): line for line in Path("/proc/drbd").read_text().splitlines()}
    found = {}
    for record in run_files.read_records().values():
        minor = names.drbd_minor(record.slot)
        if str(minor) in lines:
            size = 512 * int(Path(f"/sys/block/drbd{minor}/size").read_text())
            permit = record.id in run_files.read_permit_ids()
            found[record.id] = (minor, lines[str(minor)], size, permit, run_files.has_device_link(record.name))
    return found


def observer():
    """Report each change. It needs no daemon, and no lock of DRBD."""
    before = None
    now = None
    while True:
        with contextlib.suppress(OSError):  # a device has just gone
            now = devices()
        if now != before:
            send(now)
            before = now
        time.sleep(LOOK_S)


def serve(connection, me, cidr, handler):
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    os.dup2(connection.fileno(), 1, inheritable=False)
    sys.stdout = sys.stderr
    stream = connection.makefile("rb")
    role, *arguments = receive(stream)
    if role == "daemon":
        asyncio.run(daemon(stream, me, cidr, handler))
    elif role == "guest":
        guest(stream, *arguments)
    else:
        observer()


def main(me, cidr, port, handler):
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    server = socket.create_server(("", int(port)))
    while True:
        connection, _ = server.accept()
        if os.fork() == 0:
            server.close()
            serve(connection, me, cidr, handler)
        connection.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
