"""A power loss without a fence agent: corolistener and its last release with watchdogs, and Pacemaker with diskless sbd.

Each program has three nodes, without a heartbeat disk. n3 runs one VM and is neither master nor DC. All its processes are
killed at once, and its kernel stays silent. The time ends when QEMU reports on another node that the VM executes.

| row | corolistener | Pacemaker |
|---|---|---|
| defaults | corosync's timers of `init`; a watchdog of 7 s | corosync's own timers, as in Debian; a watchdog of 5 s |
| tuned | those of `init --timers tuned`; a watchdog of 5 s | as with the defaults |
| equal timers | corosync's timers of `init`; a watchdog of 5 s | the same timers and watchdog |

- `init` chooses these watchdogs for a cluster that can isolate. These nodes have no NFS, so their usual timeout is set to
  that. A dead node's proof is the same either way. The last release has its own default of 10 s, except with equal timers.
- Pacemaker waits for stonith-watchdog-timeout after the loss is detected. That is 10 s here: twice sbd's watchdog, which is
  what Pacemaker chooses if the value is negative. It accepts down to 5 s, but that leaves a node that is cut off no time to
  notice its isolation and stop feeding the watchdog.
- sbd runs on every node, because Pacemaker requires that. It has no device and cannot reset. The others never see whether a
  dead node's watchdog has fired, so this does not change the time.
- A round counts only if the VM ran after the proof: corolistener's log must name the watchdog, and Pacemaker's log must
  have the end of its wait for the watchdog. So Pacemaker writes its log file here, as it does by default.
- The three clusters of a row wait side by side. They lose their nodes some seconds apart, so that each starts its VM alone.
  A figure counts the exceptions. The nodes boot again when all VMs run.
"""

import compileall
import itertools
import random
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from lab.cluster import CHECKOUT, TUNED, Conf
from lab.pages.pair import NO_SERVICE
from lab.texts import Listed, encrypted_conf

from bench import defaults, pacemaker, stamps
from bench.contenders import PacemakerVms
from bench.figures import Figure
from bench.headlines import RUNS
from bench.peers import OURS, PACEMAKER, RELEASED, Progress, against, each_of
from bench.stamps import MS
from bench.vm_scene import VmWorld
from bench.vms import ORDINARY
from corolistener.cli.setup.init_options import TIMERS
from corolistener.core.model.config import Timing

PROOF = "power loss → proof"
APART_S = 3.5
"""The pause before each cluster's loss. It is longer than a VM's start, and the clusters with the shorter waits come first."""
PHASE_S = 1.0
"""A loss comes up to this much later, at random, so that it falls into any phase of the token and the heartbeats."""
TIMER = re.compile(r"(?m)^\t+(token|token_coefficient|seqno_unchanged_const|knet_ping_\w+): .*\n")


def debian_conf(nodes: Sequence[Listed], **timers: Any) -> str:
    """Return a corosync.conf that sets no timer, like Debian's."""
    return TIMER.sub("", encrypted_conf(nodes, **timers))


class Setting(NamedTuple):
    """One row: our timers of corosync, our [fencing] and the last release's, Pacemaker's corosync.conf, and the goal."""

    timers: Mapping[str, int]
    fencing: Mapping[str, int]
    released_fencing: Mapping[str, int]
    pacemaker_conf: Conf
    goal: float


def with_watchdog(timeout_ms: int) -> dict[str, int]:
    """Return a [fencing] with this timeout. restart_ms must be less."""
    return {"watchdog_timeout_ms": timeout_ms, "restart_ms": min(Timing().restart_ms, timeout_ms - 1000)}


AS_SBD = with_watchdog(1000 * pacemaker.SBD_WATCHDOG_S)
ROWS = {
    "defaults": Setting(ORDINARY, with_watchdog(TIMERS["normal"].isolation_watchdog_ms), {}, debian_conf, 0.78),
    "tuned": Setting(TUNED, with_watchdog(TIMERS["tuned"].isolation_watchdog_ms), {}, debian_conf, 0.5),
    "equal timers": Setting(ORDINARY, AS_SBD, AS_SBD, encrypted_conf, 0.92),
}


class Failover(NamedTuple):
    """The times of one power loss, wall clock in ns."""

    lost: int
    proven: int
    running: int


class WithWatchdogs(VmWorld):
    """corolistener with libvirt's hook and watchdogs. Every round has a new VM, which its next node must define."""

    def __init__(self, release: Path | None, fencing: Mapping[str, int], timers: Mapping[str, int]) -> None:
        more = {"conf": defaults.as_shipped(release or CHECKOUT), "dogs": True, "release": release}
        super().__init__({**fencing, "agent": None}, hook=True, more=more | NO_SERVICE, **timers)
        self.vm = ""

    def prepare(self) -> None:
        """Wait until the cluster is at rest, with a VM on n3."""
        self.whole(self.node(1))
        (self.vm,) = self.populate(self.node(3), 1)

    def proven_at(self, lost: int) -> int:
        """Return when n3 was proven to be off."""
        lines = [line for node in self.on for line in stamps.lines(node.log_text(), lost)]
        proofs = [line for line in lines if line.code == "proven" and line.fields["node"] == "3"]
        assert {line.fields["proof"] for line in proofs} == {"watchdog"}, f"not a proof by watchdog: {proofs}"
        return min(line.wall for line in proofs)

    def boot(self) -> None:
        """Remove the VM, and power n3 on."""
        self.clear()
        self.node(3).power_on(start=True)


class WithSbd(PacemakerVms):
    """Pacemaker with diskless sbd. The VM returns to n3 after every round."""

    diskless_sbd = True
    vm = PacemakerVms.VM

    def prepare(self) -> None:
        """Wait until the cluster is at rest, with the VM on n3."""
        self._calm()

    def proven_at(self, lost: int) -> int:
        """Return when Pacemaker assumed that n3 had fenced itself."""
        fenced = max(pacemaker.self_fencings(self.on, self.node(3)), default=0)
        assert fenced - lost >= pacemaker.SELF_FENCING_S * 1000 * MS, "Pacemaker has not waited for the watchdog"
        return fenced

    def boot(self) -> None:
        """Power n3 on."""
        n3 = self.node(3)
        n3.power_on()
        n3.hypervisor.start()
        pacemaker.start(n3, self.diskless_sbd)


Worlds = Mapping[str, WithWatchdogs | WithSbd]


def lose_power(worlds: Worlds) -> dict[str, Failover]:
    """Let each cluster lose n3, which stays off."""
    for world in worlds.values():
        world.prepare()
    lost = {name: world.kill(APART_S + random.uniform(0, PHASE_S)) for name, world in worlds.items()}
    running = {}
    for name, world in worlds.items():
        (running[name],) = world.all_are([world.vm], "running", lost[name], lambda node: node != "n3")
    found = {}
    for name, world in worlds.items():
        proven = world.proven_at(lost[name])
        assert proven < running[name], f"{name} has started the VM before the proof"
        found[name] = Failover(lost[name], proven, running[name])
    return found


def overlaps(failovers: Mapping[str, Failover]) -> int:
    """Return how many pairs of clusters were starting their VMs at the same time."""
    pairs = itertools.combinations(failovers.values(), 2)
    return sum(one.proven < other.running and other.proven < one.running for one, other in pairs)


def measure_row(row: str, rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the three programs with the settings of one row."""
    setting = ROWS[row]
    taken = []
    with (
        WithWatchdogs(None, setting.fencing, setting.timers) as current,
        WithWatchdogs(defaults.last_tree(), setting.released_fencing, ORDINARY) as released,
        WithSbd(more={"conf": setting.pacemaker_conf}, **ORDINARY) as theirs,
    ):
        worlds: Worlds = {OURS: current, RELEASED: released, PACEMAKER: theirs}
        for number in range(1, rounds + 1):
            progress(f"peers: {RUNS}, {row}, round {number}/{rounds}")
            taken.append(lose_power(worlds))
            if number < rounds:
                for world in worlds.values():
                    world.boot()
    runs = {name: [(each[name].running - each[name].lost) / MS for each in taken] for name in worlds}
    proofs = {name: [(each[name].proven - each[name].lost) / MS for each in taken] for name in worlds}
    yield from each_of(f"{RUNS}, {row}", "ms", runs)
    for ratio in against(PACEMAKER, f"{RUNS}, {row}", runs):
        yield replace(ratio, median=setting.goal)
    yield from against(RELEASED, f"{RUNS}, {row}", runs)
    yield from each_of(f"{PROOF}, {row}", "ms", proofs)
    yield Figure(f"starts at the same time as another cluster's, {row}", "times", tuple(map(overlaps, taken)))


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure all rows."""
    for tree in (CHECKOUT, defaults.last_tree()):
        compileall.compile_dir(tree / "corolistener", quiet=1)  # as the package does
    for row in ROWS:
        yield from measure_row(row, rounds, progress)
