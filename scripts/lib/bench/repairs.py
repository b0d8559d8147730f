"""How long the service and the database are down after their processes are killed on a living master."""

import re
import time
from collections.abc import Callable

from lab import postgres
from lab.agents import Power
from lab.cluster import Cluster, Node, wait_for
from lab.membership.test_watched import duty
from lab.stories import CALM, noted

from bench.figures import Figure

ROUNDS = 9
NOTE = (
    "Repairs: from SIGKILL to the start record of the lab's service (a custom hook, polled every second), and to PostgreSQL's"
    " `ready to accept connections`, without fsync. Each failure is a first one, which is repaired without a back-off."
)


def figures(rounds: int, progress: Callable[[str], None]) -> list[Figure]:
    """Kill the service and the primary `rounds` times each. Raises LabError, AssertionError."""
    served, written = [], []
    with Cluster(settings=postgres.settings(1, 2, 3), **CALM) as cluster, Power(cluster, start=False):
        master = cluster.node(1)
        postgres.replicated(cluster, master)
        cluster.start_corosync()
        cluster.wait_quorate()
        cluster.start_daemons()
        for number in range(rounds):
            postgres.follow(cluster, master)
            killed = _kill(master, "service", "/run/lab/service.pid", number / rounds)
            served.append((master.service_log()[-1][0] / 1e9 - killed) * 1000)
            killed = _kill(master, "database", f"{postgres.DIRECTORY}/postmaster.pid", number / rounds)
            log = master.path(f"{postgres.DIRECTORY}.log").read_text()
            ready = re.findall(r"(?m)^([\d.]+) LOG: +database system is ready to accept connections", log)
            written.append((float(ready[-1]) - killed) * 1000)
            progress(f"repairs {number + 1}/{rounds}: service {served[-1]:.0f} ms, database {written[-1]:.0f} ms")
    return [
        Figure("service killed → serving again", "ms", tuple(served), most=3000, note=NOTE),
        Figure("primary killed → writable", "ms", tuple(written), note=NOTE),
    ]


def _kill(master: Node, name: str, pid_file: str, phase_s: float) -> float:
    """Kill a duty and wait for the repair. Return the time of the kill. `phase_s` varies it between two checks."""
    wait_for(lambda: duty(master, name).get("state") == "ok", f"the {name} works")
    master.cli("service", "clear")
    time.sleep(1 + phase_s)
    before, pid = len(noted(master, "duty-repaired", duty=name)), master.path(pid_file).read_text().split()[0]
    killed = float(master.run(["sh", "-c", f"date +%s.%N; kill -9 {pid}"]).stdout)
    wait_for(lambda: len(noted(master, "duty-repaired", duty=name)) > before, f"the {name} is repaired", every=0.5)
    return killed
