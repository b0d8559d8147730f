"""Clusters with the default settings, and the failover of a VM in them. docs/reference/performance.md has the method.

With a fence agent, the time goes to the detection, the silence on the lost node's links, and two writes of the ledger. libvirt
9 then spends more than half of the start on asking QEMU for its CPU features.
"""

import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from lab import disk, receivers
from lab.cluster import CHECKOUT, Cluster, Conf, LabError
from lab.pages.pair import NO_SERVICE
from lab.texts import encrypted_conf
from released import trees

from bench.contenders import CorolistenerVms, PacemakerVms
from bench.figures import Figure
from bench.peers import OURS, PACEMAKER, RELEASED, Match, Progress, vm_failovers
from bench.vms import ORDINARY

MANY = 10
RESTING = re.compile(r"(?m)^\tseqno_unchanged_const: .*\n")
NOTIFY = {"webhook": "http://127.0.0.1:8080/200"}


def listen(cluster: Cluster) -> None:
    """Start a receiver of notifications on each node."""
    for node in cluster.nodes:
        node.start("receivers", [sys.executable, "-P", receivers.__file__, "/var/log"])


def as_shipped(tree: Path) -> Conf:
    """Return a corosync.conf whose token rests as in the example of a tree, which its `init` uses."""
    resting = RESTING.findall((tree / "conf/corosync.conf.example").read_text())

    def conf(*words: Any, **timers: Any) -> str:
        return RESTING.sub("".join(resting), encrypted_conf(*words, **timers))

    return conf


def ours(release: Path | None = None, before: Callable[[Cluster], None] = listen, **timers: int) -> CorolistenerVms:
    """Return a cluster with the default settings, watchdogs, a heartbeat disk and notifications."""
    more = {"conf": as_shipped(release or CHECKOUT), "dogs": True, "release": release, "notify": NOTIFY, "before": before}
    return CorolistenerVms(disk=disk.USUAL, hook=True, more=more | NO_SERVICE, **(ORDINARY | timers))


def last_tree() -> Path:
    """Return the source of the last release."""
    found = trees.tree(trees.last_release())
    if found is None:
        raise LabError("this checkout has no history with the last release")
    return found


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the failover of a VM."""
    theirs = PacemakerVms(more={"conf": encrypted_conf}, **ORDINARY)
    with ours() as current, ours(last_tree()) as released, theirs:
        yield from vm_failovers(Match(rounds, progress), {OURS: current, RELEASED: released, PACEMAKER: theirs})
