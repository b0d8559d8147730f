"""The figures of xapi mode: the query during takeovers and restarts, and the time until a failed host is dead."""

import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from lab.node import Node
from lab.pool import ENVIRONMENT, STACK, Pool
from lab.stories import status
from lab.waiting import wait_for

from bench.figures import Figure

CALLS, QUICK_CALLS, ROUNDS = 2000, 100, 3
QUERY_NOTE = (
    "The query: a loop on one of three hosts runs the installed program and `python3 -c pass` in turn. Meanwhile, the local"
    " daemon is killed and restarted, and xapi's master loses its power and boots, again and again."
)
DEAD_NOTE = (
    "Until `liveness` FALSE: three hosts with fast timers (10 s) and a token of 1000 ms; another host runs the query in a"
    " loop. The agent is the lab's power switch. The host loses its power, or its network for the proof by the disk."
)
LOOP = """
import subprocess, sys, time
for _ in range(int(sys.argv[1])):
    for argv in ([sys.argv[2]], ["python3", "-c", "pass"]):
        began = time.monotonic()
        done = subprocess.run(argv, stdout=subprocess.PIPE)
        print(int(done.returncode != 0 or (len(argv) == 1 and b"Online" not in done.stdout)), time.monotonic() - began, end=" ")
    print()
"""
Progress = Callable[[str], None]


def figures(rounds: int | None, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Yield each figure as soon as it is measured."""
    yield from query(QUICK_CALLS if quick else CALLS, progress)
    for proof in ("agent", "disk", "watchdog"):
        yield dead(proof, rounds or (1 if quick else ROUNDS), progress)


def query(calls: int, progress: Progress) -> Iterator[Figure]:
    """Measure the query on a host whose daemon restarts, while the master changes."""
    with Pool(3, agents=True, faults=False, watch_s=None) as pool:
        master, other, asked = pool.nodes
        pool.enable(master)
        argv = [*ENVIRONMENT, "python3", "-c", LOOP, str(calls), f"{STACK}/ha_query_liveset"]
        done: list[subprocess.CompletedProcess[str]] = []
        loop = threading.Thread(target=lambda: done.append(asked.run(argv, timeout=3600)))
        loop.start()
        while loop.is_alive():
            progress("xapi: a restart and a takeover")
            _restart(asked)
            master.power_off()
            pool.dead(master)
            assert pool.call(other, "propose_master") == "TRUE"
            pool.boot(master)
            master, other = other, master
    failed, queries, _, bare = zip(*(map(float, line.split()) for line in done[0].stdout.splitlines()), strict=True)
    yield Figure("xapi: ha_query_liveset", "ms", tuple(s * 1000 for s in queries), most=1000, note=QUERY_NOTE)
    yield Figure("xapi: python3 -c pass", "ms", tuple(s * 1000 for s in bare), note=QUERY_NOTE)
    yield Figure("xapi: failed queries", "calls", (sum(failed),), most=0, note=QUERY_NOTE)


def _restart(node: Node) -> None:
    before = node.pid("daemon")
    node.kill_daemon()
    wait_for(lambda: node.pid("daemon") not in (None, before) and status(node).get("quorate"), "the daemon is back")


def dead(proof: str, rounds: int, progress: Progress) -> Figure:
    """Measure from the failure of a host until another host shows it as dead."""
    found = []
    with Pool(3, agents=proof == "agent", fencing={"watchdog_timeout_ms": 10_000}, faults=False, watch_s=None) as pool:
        n1, _, n3 = pool.nodes
        pool.enable(n1)
        for number in range(1, rounds + 1):
            progress(f"xapi: dead by {proof}, round {number}")
            began = time.monotonic()
            n3.cut() if proof == "disk" else n3.power_off()
            wait_for(lambda: not pool.query(n1).hosts[pool.uuids[n3]]["liveness"], "the host is dead", every=0.02)
            found.append(time.monotonic() - began)
            assert f"proof={proof}" in [line for line in n1.log_lines() if "xapi-host-dead" in line][-1]
            n3.power_off()
            pool.boot(n3)
    return Figure(f"xapi: failure to liveness FALSE, by {proof}", "s", tuple(found), note=DEAD_NOTE)
