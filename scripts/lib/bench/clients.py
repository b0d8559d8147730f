"""Measures services for programs on real nodes: messages through ports beside raw CPG, and the loop's delay under a crowd."""

import json
import statistics
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from lab.cluster import CHECKOUT, Cluster, Node
from lab.stories import CALM, await_settled, noted

from bench.figures import Figure

TALKER, CROWD = CHECKOUT / "tests/lab/talker.py", Path(__file__).with_name("crowd.py")
USERS = {"root": [], "another user": ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]}
PORTS_NOTE = (
    "Ports: three nodes send at the same time, one send() for each message, until every node has received all messages. The"
    " order is checked. Raw CPG: the same loop directly on the CPG binding. The two alternate, both at real-time priority."
    " The daemon packs waiting messages into one CPG message; the raw loop does not."
)
LAG_NOTE = (
    "Delay of the loop: the round trip of an empty request on the admin socket of the master, every 5 ms from a real-time"
    " process. It takes three iterations of the loop, so it is an upper bound. Busy clients ask `status` without a pause."
)


def talk(cluster: Cluster, way: str, count: int, size: int = 1024) -> float:
    """Let each node send `count` messages. Check that all get the same order, and return messages a second."""
    argv = [sys.executable, "-P", str(TALKER), way, str(len(cluster.nodes)), str(count), str(size)]
    talkers = [node.popen(argv, stdout=subprocess.PIPE) for node in cluster.nodes]
    found = [json.loads(each.communicate(timeout=600)[0]) for each in talkers]
    assert len({each["digest"] for each in found}) == 1, found
    return len(found) * count / (max(each["ended"] for each in found) - min(each["began"] for each in found))


def delay_ms(node: Node, seconds: float) -> float:
    """Return the 99th percentile of the loop's delay."""
    took = json.loads(node.run([sys.executable, "-P", str(CROWD), "probe", str(seconds)]).stdout)
    return statistics.quantiles(took, n=100, method="inclusive")[-1]


def crowded(node: Node, user: str, idle: int, busy: int, rounds: int, seconds: float) -> list[Figure]:
    """Measure under a crowd of one user. Every client must be served."""
    argv = [*USERS[user], sys.executable, "-P", str(CROWD), "crowd", str(idle), str(busy)]
    crowd = node.popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert crowd.stdout is not None
    assert crowd.stdout.readline() == "connected\n"
    delays = tuple(delay_ms(node, seconds) for _ in range(rounds))
    rate = float(crowd.communicate("", timeout=120)[0])
    name = f"{idle} idle and {busy} busy clients of {user}: delay of the loop, 99th percentile"
    return [Figure(name, "ms", delays, median=10, note=LAG_NOTE), Figure("  their answers", "1/s", (rate,))]


def measured(cluster: Cluster, rounds: int, quick: bool, progress: Callable[[str], None]) -> list[Figure]:
    """Return the figures for a cluster whose client socket is open to the group nogroup."""
    count, idle, busy, seconds = (100, 20, 5, 0.2) if quick else (10_000, 1000, 200, 4.0)
    progress("messages")
    pairs = [(talk(cluster, "ports", count), talk(cluster, "cpg", count)) for _ in range(rounds)]
    ours, raw = zip(*pairs, strict=True)
    node = cluster.nodes[0]
    found = [
        Figure(f"{count} messages of 1 KiB from each of three nodes: through ports", "1/s", ours, note=PORTS_NOTE),
        Figure("  through raw CPG", "1/s", raw),
        Figure("  time through ports : through raw CPG", "ratio", tuple(b / a for a, b in pairs), median=1.66),
        Figure("no clients: delay of the loop, 99th percentile", "ms", tuple(delay_ms(node, seconds) for _ in range(rounds))),
    ]
    for user in USERS:
        progress(f"a crowd of {user}")
        found += crowded(node, user, idle, busy, rounds, seconds)
    return found


def figures(rounds: int, quick: bool, progress: Callable[[str], None]) -> list[Figure]:
    """Return the figures, from a cluster of their own. No node may lose its lease."""
    with Cluster(settings={"control": {"group": "nogroup"}}, **CALM) as cluster:
        cluster.start_corosync()
        cluster.wait_quorate()
        cluster.start_daemons()
        await_settled(cluster, cluster.node(1))
        found = measured(cluster, rounds, quick, progress)
        assert not any(noted(node, "lease-ended") for node in cluster.nodes), "a lease has ended"
        return found
