"""Unprivileged programs send as many requests as they can: the daemon keeps its lease, its memory and time for root."""

import re
import sys
import time
from pathlib import Path

from lab.cluster import CHECKOUT, Node, wait_for
from lab.conftest import MakeCluster
from lab.machine import Entered
from lab.stories import CALM, FENCING, await_settled, everything, noted, status

CROWD = """
import socket, sys, time
sys.path.insert(0, sys.argv[1])
from corolistener.wire.control.frames import encode
many, asks, reads = map(int, sys.argv[2:5])
path = "/run/corolistener/client"
there, bytes_read = [], 0
def connected():
    client = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    client.settimeout(5)
    client.connect(path)
    return client
while True:
    while len(there) < many:
        try:
            there.append(connected())
        except OSError:
            time.sleep(0.05)
            break
    for client in list(there):
        try:
            client.settimeout(0.05)
            for number in range(asks):
                client.sendall(encode({"id": number, "verb": "vms"}))
            if reads:
                bytes_read += len(client.recv(65536))
        except TimeoutError:
            pass
        except OSError:
            there.remove(client)
    time.sleep(0.005 if asks else 0.2)
"""
MEMORY_MIB = 60
"""The daemon's memory must not grow by more than this."""
LONG_S = 12.0
"""Longer than a lease."""


def crowd(node: Node, many: int, asks: int, reads: bool) -> Entered:
    """Start a process of an unprivileged user in `[control] group`, with `many` connections."""
    who = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
    return node.popen([*who, sys.executable, "-c", CROWD, str(CHECKOUT), str(many), str(asks), str(int(reads))])


def resident_mib(node: Node) -> int:
    found = re.search(r"VmRSS:\s+(\d+) kB", Path(f"/proc/{node.pid('daemon')}/status").read_text())
    assert found is not None
    return int(found[1]) // 1024


def test_readers_take_nothing_from_the_decision(make_cluster: MakeCluster) -> None:
    """60 connections that ask, 40 that never read, 1,400 idle ones, on the master. Each kind alone used to do harm."""
    cluster = make_cluster(daemons=True, settings={**FENCING, "control": {"group": "nogroup"}}, **CALM)
    n1 = cluster.node(1)
    await_settled(cluster, n1)
    before = resident_mib(n1)
    crowds = [crowd(n1, 60, 1, True), crowd(n1, 40, 20, False), crowd(n1, 700, 0, False), crowd(n1, 700, 0, False)]
    wait_for(lambda: noted(n1, "control-full"), "their places are taken", 120)
    end = time.monotonic() + LONG_S
    while time.monotonic() < end:
        assert status(n1)["lease"]["valid"]
        assert all(each.poll() is None for each in crowds)
        time.sleep(0.5)
    n1.cli("panic", "--reason", "a test under a crowd")
    wait_for(lambda: status(cluster.node(2)).get("panic"), "the panic is everywhere")
    n1.cli("recover")
    assert resident_mib(n1) < before + MEMORY_MIB
    for node in cluster.nodes:
        assert noted(node, "lease-ended") == []
        assert noted(node, "left") == []
    assert everything(n1)
    for each in crowds:
        each.kill()
        each.wait()
    await_settled(cluster, n1)
