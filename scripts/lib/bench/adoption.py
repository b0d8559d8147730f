"""What three real daemons spend to adopt 100 and 1,000 running VMs of libvirt's test driver (lab/many_vms).

Each measurement has a new cluster. It counts the processor time of the daemons and their children, from their start until every
node knows every VM and the daemons are at rest. The driver runs inside the daemons, so its work counts too. A cluster without
VMs shows the cost of the start, which the second ratio leaves out. The last release gets only 100 VMs, because it starts a
thread for each.
"""

import compileall
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from lab.machine import CHECKOUT
from lab.many_vms import many_vms

from bench import cost, defaults
from bench.figures import Figure
from bench.peers import OURS, RELEASED, Match, Progress

ROUNDS = 3
FEW, MANY = 100, 1000
GOAL = 12


class Adoption(NamedTuple):
    """The processor seconds of all daemons, and the most threads of one."""

    seconds: float
    threads: int


def adopt(count: int, release: Path | None = None) -> Adoption:
    with many_vms(count, release) as vms:
        vms.adopt()
        seconds = sum(cost.spent_by(cost.family(node, [node.pid("daemon")])) for node in vms.cluster.nodes)
        vms.assert_all_run_at_home()
        return Adoption(seconds, vms.most_threads)


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the adoptions in turn."""
    released = defaults.last_tree()
    for tree in (CHECKOUT, released):
        compileall.compile_dir(tree / "corolistener", quiet=1)  # as the package does
    steps = {f"{count} VMs: {OURS}": partial(adopt, count) for count in (0, FEW, MANY)}
    steps[f"{FEW} VMs: {RELEASED}"] = partial(adopt, FEW, released)
    match = Match(rounds, progress)
    found = match.alternate("adoption", steps)
    match.check()
    for name, adoptions in found.items():
        yield Figure(f"processor time to adopt {name}", "s", tuple(each.seconds for each in adoptions))
        yield Figure(f"most threads of a daemon with {name}", "threads", tuple(each.threads for each in adoptions))
    turns = list(zip(*([each.seconds for each in adoptions] for adoptions in found.values()), strict=True))
    growth = f"processor time to adopt {MANY} VMs : {FEW} VMs"
    yield Figure(growth, "×", tuple(many / few for _, few, many, _ in turns), GOAL)
    yield Figure(f"{growth}, without the start", "×", tuple((many - none) / (few - none) for none, few, many, _ in turns))
    yield Figure(f"processor time to adopt {FEW} VMs: {OURS} : {RELEASED}", "×", tuple(few / old for _, few, _, old in turns))
