"""A node with a VM and the default settings, against Pacemaker. docs/performance.md has the method."""

import time
from collections.abc import Iterator, Sequence
from functools import partial

from lab import disk
from lab.fencing.test_hold import holds, keepers
from lab.pages.pair import NO_SERVICE
from lab.texts import encrypted_conf
from lab.waiting import wait_for

from bench import cost, pacemaker
from bench.contenders import CorolistenerVms, PacemakerVms
from bench.figures import Figure
from bench.headlines import CPU, MEMORY
from bench.peers import OURS, PACEMAKER, Match, Progress, against, each_of, vm_failovers
from bench.vms import ORDINARY


def figures(rounds: int, seconds: float, progress: Progress) -> Iterator[Figure]:
    """Measure the failover of a VM, and then the cost of its node at rest."""
    match = Match(rounds, progress)
    ours = CorolistenerVms(disk=disk.USUAL, hook=True, more={"conf": encrypted_conf, "dogs": True, **NO_SERVICE}, **ORDINARY)
    theirs = PacemakerVms(more={"conf": encrypted_conf}, **ORDINARY)
    with ours, theirs:
        yield from vm_failovers(match, ours, theirs)
        node = ours.node(3)
        peer = theirs.node(3)
        ours.populate(node, 1)
        wait_for(partial(holds, node), "the keeper has a hold")
        node.cli("events")  # loads the cipher, as every daemon does sooner or later
        pids = {
            OURS: cost.family(node, [node.pid("daemon"), *keepers(node)]),
            PACEMAKER: cost.family(peer, [peer.pid(pacemaker.UNIT)]),
        }
        progress(f"peers: {rounds} periods of {seconds:g} s at rest")
        periods = [period(pids, seconds) for _ in range(rounds)]
    for what, unit in ((MEMORY, "MB"), (CPU, "% of a core")):
        found = {name: [each[what][name] for each in periods] for name in pids}
        yield from each_of(what, unit, found)
        yield from against(PACEMAKER, what, found)


def period(pids: dict[str, Sequence[int]], seconds: float) -> dict[str, dict[str, float]]:
    """Return MEMORY and CPU of each program."""
    before = {name: cost.spent_by(each) for name, each in pids.items()}
    time.sleep(seconds)
    return {
        CPU: {name: 100 * (cost.spent_by(each) - before[name]) / seconds for name, each in pids.items()},
        MEMORY: {name: cost.together(each) for name, each in pids.items()},
    }
