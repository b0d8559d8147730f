"""What the list of all VMs costs, against the last release: two clusters of three nodes with 300 VMs, a third of them off.

The VMs are those of libvirt's test driver (lab/many_vms). Each cluster has its own version of the commands, which take turns.
Neither command reads an event store, so the stores are not filled.
"""

import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lab.cluster import CHECKOUT
from lab.many_vms import ManyVms, many_vms
from lab.node import daemon_argv

from bench import cost, defaults, stopwatch
from bench.commands import install_tree
from bench.figures import Figure
from bench.peers import OURS, RELEASED, Progress

ROUNDS = 10
RUNNING = 201
OFF_ON_EACH = 33
GOAL = 1.2
REST_S = 65
"""Longer than the interval at which a daemon reads all its VMs again."""


def wall_time_ms(vms: ManyVms, program: str, command: str) -> float:
    words = daemon_argv(*command.split())[1:]
    argv = [sys.executable, "-I", stopwatch.__file__, "1", program, *words]
    return json.loads(vms.cluster.nodes[0].run(argv, timeout=60).stdout)[0][0]


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure both commands, and then the daemons at rest."""
    last = defaults.last_tree()
    with (
        tempfile.TemporaryDirectory(dir=CHECKOUT / ".venv") as place,
        many_vms(RUNNING, off=OFF_ON_EACH) as current,
        many_vms(RUNNING, last, OFF_ON_EACH) as released,
    ):
        programs = {current: install_tree(CHECKOUT, Path(place, "ours")), released: install_tree(last, Path(place, "released"))}
        for vms in programs:
            vms.adopt()
        assert len(current.cluster.nodes[0].cli("vm", "list").stdout.splitlines()) == 1 + RUNNING + 3 * OFF_ON_EACH
        for command in ("vm list", "status"):
            progress(command)
            turns = [[wall_time_ms(vms, program, command) for vms, program in programs.items()] for _ in range(rounds)]
            yield Figure(f"`{command}`, 300 VMs: {OURS}", "ms", tuple(now for now, _ in turns))
            yield Figure(f"`{command}`, 300 VMs: {OURS} : {RELEASED}", "×", tuple(now / old for now, old in turns), median=GOAL)
        progress("at rest")
        shares = cost.shares([*current.pids, *released.pids], REST_S)
        yield Figure(f"the daemons at rest, 300 VMs: {OURS} : {RELEASED}", "×", (sum(shares[:3]) / sum(shares[3:]),))
