"""How long the database accepts no writes after the master's node is killed, and how much of that is PostgreSQL's own work."""

import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from lab import postgres
from lab.agents import Power
from lab.cluster import CHECKOUT, SEED, Cluster, Node, wait_for
from lab.database import test_systemd
from lab.debian_postgres import LIMIT_S, sql
from lab.stories import QUICK, await_settled, noted

from bench import stamps
from bench.figures import Figure

ROUNDS = 7
NOTE = (
    "Database: times from the logs of the new master and of its PostgreSQL, without fsync. PostgreSQL's promotion lasts from"
    " `received promote request` to `ready to accept connections`. No promotion may begin before the proof."
)
POWEROFF_NOTE = "Poweroff: Debian hosts with systemd after `database setup --synchronous`; the commit needs a standby too."
NAMES = (
    "master killed: quorum callback → database writable",
    "  of which the proof by the fence agent",
    "  of which PostgreSQL's own promotion",
    "  of which corolistener and its hook",
)


def figures(rounds: int, progress: Callable[[str], None]) -> list[Figure]:
    """Kill the master `rounds` times. Raises LabError, AssertionError."""
    found = []
    with Cluster(settings=postgres.settings(2, 4, 8), **QUICK, **SEED) as cluster, Power(cluster, start=False):
        master = cluster.node(4)
        postgres.replicated(cluster, master)
        cluster.start_corosync()
        cluster.wait_quorate()
        cluster.start_daemons()
        for number in range(1, rounds + 1):
            postgres.follow(cluster, master)
            await_settled(cluster, master, cluster.nodes)
            master = _kill(cluster, master)
            found.append(_times(master))
            progress(f"database {number}/{rounds}: writable after {found[-1][0]:.0f} ms")
    columns = zip(NAMES, zip(*found, strict=True), (None, None, None, 100), strict=True)
    return [Figure(name, "ms", values, note=NOTE, median=goal) for name, values, goal in columns]


def poweroff(rounds: int, progress: Callable[[str], None]) -> list[Figure]:
    """Shut the master's host down `rounds` times. Raises LabError, AssertionError."""
    found = []
    subprocess.run([CHECKOUT / "scripts/setup", "hosts"], stdout=sys.stderr, check=True)
    with tempfile.TemporaryDirectory() as directory, Cluster(nodes=0, conf="") as rack:
        package = Path(subprocess.check_output([CHECKOUT / "scripts/package", directory], text=True).strip())
        hosts = test_systemd.replicated(rack, package)
        for number in range(1, rounds + 1):
            master = test_systemd.successor(hosts)
            streams = "select count(*) from pg_stat_replication where state = 'streaming'"
            wait_for(lambda master=master, streams=streams: sql(master, streams) == "2", "both standbys stream", LIMIT_S)
            begin = time.monotonic()
            master.run(["systemctl", "poweroff"], check=False)
            test_systemd.successor([host for host in hosts if host is not master])
            found.append(time.monotonic() - begin)
            progress(f"poweroff {number}/{rounds}: writable after {found[-1]:.1f} s")
            test_systemd.boot(master)
    return [Figure("poweroff of the master → a commit on another node", "s", tuple(found), note=POWEROFF_NOTE, median=5)]


def _kill(cluster: Cluster, master: Node) -> Node:
    """Return the next master. The killed node starts only after the promotion, because all nodes share the processors."""
    before = {node: len(noted(node, "service-started")) for node in cluster.others(master)}
    master.power_off()
    [new] = wait_for(lambda: [n for n in before if noted(n, "service-started")[before[n] :]], "a takeover", every=0.5)
    await_settled(cluster, new, list(before))
    wait_for(lambda: master.on, "the agent has switched the node on")
    master.start_all()
    return new


def _times(master: Node) -> tuple[float, ...]:
    """Return the values for NAMES of this node's newest takeover, in ms."""
    log = master.path(f"{postgres.DIRECTORY}.log").read_text()
    asked, writable = (
        float(re.findall(rf"^([\d.]+) LOG: +{text}", log, re.MULTILINE)[-1]) * 1000
        for text in ("received promote request", "database system is ready to accept connections")
    )
    newest = {line.code: at for line in stamps.lines(master.log_text()) if (at := line.wall / stamps.MS) < asked}
    quorum, proof = newest["role"], newest["proven"]
    return writable - quorum, proof - quorum, writable - asked, asked - proof
