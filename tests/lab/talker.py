"""A program for a node: `talker.py ports|cpg NODES COUNT SIZE` sends COUNT messages, and receives those of all NODES.

It prints JSON: when it began and ended (monotonic seconds), and a digest of all messages in their order.
"""

import contextlib
import json
import os
import select
import struct
import sys
import time
import zlib
from collections import Counter

from corolistener import client
from corolistener.corosync import cpg
from corolistener.corosync.errors import TryAgain

PORT, LIMIT_S = 77, 120
NUMBER = struct.Struct(">I")


class Tally:
    """Checks that the messages of each sender are complete and in order."""

    def __init__(self, size: int) -> None:
        self.size, self.total, self.digest, self.next = size, 0, 0, Counter[int]()

    def message(self, number: int) -> bytes:
        return NUMBER.pack(number) * (self.size // NUMBER.size)

    def add(self, node: int, data: bytes) -> None:
        assert data == self.message(self.next[node]), (node, self.next[node], data[:4])
        self.next[node] += 1
        self.total += 1
        self.digest = zlib.crc32(NUMBER.pack(node), self.digest)


def through_ports(nodes: int, count: int, tally: Tally) -> float:
    def take(event: client.Event) -> None:
        if isinstance(event, client.Message):
            tally.add(event.node, event.data)

    with client.connect(timeout_s=LIMIT_S) as cluster:
        cluster.bind(PORT)
        cluster.barrier("talkers", nodes, LIMIT_S)
        began = time.monotonic()
        for number in range(count):
            cluster.send(PORT, tally.message(number))
            if number % 16 == 0:
                cluster.dispatch(take)
        while tally.total < nodes * count:
            assert cluster.dispatch(take, LIMIT_S)
    return began


def through_cpg(nodes: int, count: int, tally: Tally) -> float:
    """The loop of cpgbench, through our binding."""
    members = sent = 0

    def take(wait_s: float) -> None:
        nonlocal members
        assert select.select([group], [], [], wait_s)[0] or wait_s < LIMIT_S
        for value in group.dispatch():
            if isinstance(value, cpg.Delivered):
                tally.add(value.node, value.message)
            elif isinstance(value, cpg.GroupChanged):
                members = len(value.members)

    with cpg.Cpg() as group:
        group.join("talkers")
        while members < nodes:
            take(LIMIT_S)
        began = time.monotonic()
        while sent < count:
            try:
                group.mcast(tally.message(sent))
                sent += 1
            except TryAgain:
                take(0.001)
            if sent % 16 == 0:
                take(0)
        while tally.total < nodes * count:
            take(LIMIT_S)
    return began


if __name__ == "__main__":
    nodes, count, size = map(int, sys.argv[2:])
    with contextlib.suppress(PermissionError):  # else three corosyncs at real-time priority leave it little of a small machine
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    tally = Tally(size)
    began = {"ports": through_ports, "cpg": through_cpg}[sys.argv[1]](nodes, count, tally)
    print(json.dumps({"began": began, "ended": time.monotonic(), "digest": tally.digest}))
