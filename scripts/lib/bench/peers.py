"""corolistener, Pacemaker and keepalived side by side: takeovers, the cost at rest, and false takeovers under load.

Each program has three nodes of its own, and all take turns in every round, with the same observers. corosync has the tuned
timers. Pacemaker moves an IPaddr2 without fencing. keepalived has VRRP 3, waits for three missed adverts, and has no quorum.

- A takeover lasts from the fault to the kernel's notification of the address on the next node, or to its first ARP.
- The figures at rest are those of the median node, without VMs. `at_rest` has the cost of a node with VMs.
- A false takeover is an address that appears on another node, while four busy loops for each core run at normal priority.
"""

import contextlib
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeVar

from lab.cluster import TUNED, LabError

from bench import busy, cost, pacemaker
from bench.contenders import (
    Contender,
    Corolistener,
    CorolistenerVms,
    Keepalived,
    Moved,
    Pacemaker,
    PacemakerVms,
    WithoutService,
)
from bench.figures import Figure
from bench.headlines import CPU, MEMORY, VM
from bench.stamps import MS

T = TypeVar("T")
Progress = Callable[[str], None]
Step = tuple[str, Callable[[], None]]

ROUNDS = 5
LOAD_S, QUICK_LOAD_S, SETTLE_S = 300, 5, 3
OURS, PACEMAKER, KEEPALIVED, FASTEST = "corolistener", "Pacemaker", "keepalived 0.1 s", "keepalived 0.01 s"
RELEASED = "the last release"
USUAL = f"{OURS} with the timers of `init`"
PLAIN = f"{OURS} without a service"
KILL, CUT, STOP = "node killed → address", "link cut → address", "clean stop → address"
FALSE = "false takeovers in one period of {seconds} s of full load"
FAULTS = {KILL: Contender.kill, CUT: Contender.cut, STOP: Contender.stop}
TARGETS = {
    f"{MEMORY}: {OURS}": 70,
    f"{FALSE.format(seconds=LOAD_S)}: {OURS}": 0,
}


class Match:
    """One comparison. A program that fails is left out from then on, so that the others keep their figures."""

    def __init__(self, rounds: int, progress: Progress) -> None:
        self.rounds, self.progress = rounds, progress
        self.failed: list[str] = []

    def attempt(self, name: str, step: Callable[[], T]) -> list[T]:
        """Return the result of a program's step in a list, or an empty list if the program has failed."""
        try:
            return [] if name in self.failed else [step()]
        except (LabError, AssertionError, subprocess.TimeoutExpired) as error:
            self.progress(f"peers: {name} is left out: {error}")
            self.failed.append(name)
            return []

    def alternate(self, what: str, steps: dict[str, Callable[[], T]], then: Sequence[Step] = ()) -> dict[str, list[T]]:
        """Run the steps in turn, then the steps `then`, `rounds` times. Returns the results of each program that has any."""
        found: dict[str, list[T]] = {name: [] for name in steps}
        for number in range(1, self.rounds + 1):
            self.progress(f"peers: {what}, round {number}/{self.rounds}")
            for name, step in steps.items():
                found[name] += self.attempt(name, step)
            for name, later in then:
                self.attempt(name, later)
        return {name: results for name, results in found.items() if results}

    @contextlib.contextmanager
    def started(self, *contenders: Contender) -> Iterator[list[Contender]]:
        """Start the clusters, and provide those that have come to rest. Raises LabError at the end if one was left out."""
        with contextlib.ExitStack() as stack:
            for each in contenders:
                stack.enter_context(each.cluster)
                self.attempt(each.name, each.start_all)
            yield [each for each in contenders if self.attempt(each.name, each.calm)]
        self.check()

    def check(self) -> None:
        """Raise LabError if a program was left out."""
        if self.failed:
            raise LabError(f"left out: {', '.join(self.failed)}")

    def takeovers(self, what: str, contenders: Sequence[Contender]) -> dict[str, list[Moved]]:
        """Return each program's takeovers after one kind of fault. The victims of a round boot together, which saves time."""
        then = [*((each.name, each.restore) for each in contenders), *((each.name, each.calm) for each in contenders)]
        return self.alternate(what, {each.name: partial(each.suffer, FAULTS[what]) for each in contenders}, then)


def everyone() -> list[Contender]:
    """Return the programs that every comparison of the address has."""
    ring = Corolistener(OURS, **TUNED), Pacemaker(PACEMAKER, **TUNED)
    return [*ring, Keepalived(KEEPALIVED, 0.1), Keepalived(FASTEST, 0.01)]


def each_of(what: str, unit: str, found: Mapping[str, Sequence[float]]) -> Iterator[Figure]:
    """Yield a figure for each program."""
    note = f"Pacemaker {pacemaker.version('pacemaker')}, keepalived {pacemaker.version('keepalived')}."
    for program, values in found.items():
        name = f"{what}: {program}"
        yield Figure(name, unit, tuple(values), TARGETS.get(name), note=note)


def against(peer: str, what: str, found: Mapping[str, Sequence[float]]) -> Iterator[Figure]:
    """Yield corolistener's values divided by those of a peer in the same rounds, unless one of them was left out."""
    ratios = [ours / its for ours, its in zip(found.get(OURS, ()), found.get(peer, ()), strict=False)]
    return each_of(what, "×", {f"{OURS} : {peer}": ratios})


def address(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the address's takeover after each fault, then after a clean stop without a service."""
    match = Match(rounds, progress)
    with match.started(*everyone()) as contenders:
        for what in FAULTS:
            yield from moved(what, match.takeovers(what, contenders))
    with match.started(WithoutService(PLAIN, **TUNED)) as contenders:
        yield from moved(STOP, match.takeovers(STOP, contenders))


def moved(what: str, found: Mapping[str, Sequence[Moved]]) -> Iterator[Figure]:
    """Yield the times of takeovers. Those after a kill are also compared with corosync's own time, and with keepalived."""
    times = {name: [each.address / MS for each in moves] for name, moves in found.items()}
    yield from each_of(what, "ms", times)
    if what == KILL:
        over = {name: [100 * (each.address / each.news - 1) for each in moves if each.news] for name, moves in found.items()}
        yield from each_of(f"{what}, more than corosync's own time", "%", over)
        yield from against(KEEPALIVED, what, times)


def vm(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the failover of a VM."""
    with CorolistenerVms(**TUNED) as ours, PacemakerVms(**TUNED) as theirs:
        yield from vm_failovers(Match(rounds, progress), {OURS: ours, PACEMAKER: theirs})


def vm_failovers(match: Match, worlds: Mapping[str, CorolistenerVms | PacemakerVms]) -> Iterator[Figure]:
    """Let the clusters lose the node of a VM, in turn."""
    found = match.alternate(VM, {name: world.lose for name, world in worlds.items()})
    times = {name: [each / MS for each in values] for name, values in found.items()}
    yield from each_of(VM, "ms", times)
    yield from against(PACEMAKER, VM, times)
    yield from against(RELEASED, VM, times)
    match.check()


def rest(rounds: int, seconds: float, progress: Progress) -> Iterator[Figure]:
    """Measure memory and processor time in `rounds` periods, of the programs and of their corosync."""
    with Match(rounds, progress).started(*everyone()) as contenders:
        time.sleep(SETTLE_S)
        units = [(each, each.unit) for each in contenders] + [(each, "corosync") for each in contenders if each.ring]
        progress(f"peers: {rounds} periods of {seconds:g} s at rest")
        periods = [period(units, seconds) for _ in range(rounds)]
        for what, unit in ((MEMORY, "MB"), (CPU, "% of a core")):
            middle, most, ring = {}, {}, {}
            for at, (each, program) in enumerate(units):
                nodes = [found[what][at] for found in periods]
                if program == "corosync":
                    ring[each.name] = list(map(statistics.median, nodes))
                else:
                    middle[each.name] = list(map(statistics.median, nodes))
                    most[each.name] = list(map(max, nodes))
            yield from each_of(what, unit, middle)
            yield from against(PACEMAKER, what, middle)
            yield from each_of(f"{what}, on the node with the most", unit, most)
            yield from each_of(f"its corosync: {what}", unit, ring)


def period(units: Sequence[tuple[Contender, str]], seconds: float) -> dict[str, list[list[float]]]:
    """Return MEMORY and CPU of one period at rest: for each unit, the value of each node."""

    def on_all(measure: Callable[[Sequence[int]], float]) -> list[list[float]]:
        return [[measure(each.pids(node, unit)) for node in each.cluster.nodes] for each, unit in units]

    began, before = time.monotonic(), on_all(cost.spent_by)
    time.sleep(seconds)
    passed, after = time.monotonic() - began, on_all(cost.spent_by)
    shares = [
        [100 * (end - start) / passed for start, end in zip(first, last, strict=True)]
        for first, last in zip(before, after, strict=True)
    ]
    return {MEMORY: on_all(cost.together), CPU: shares}


def load(quick: bool, progress: Progress) -> Iterator[Figure]:
    """Count false takeovers in one period of full load."""
    with Match(1, progress).started(*everyone(), Corolistener(USUAL, token=1000, coefficient=0)) as contenders:
        time.sleep(SETTLE_S)
        yield from loaded(contenders, QUICK_LOAD_S if quick else LOAD_S)


def loaded(contenders: Sequence[Contender], seconds: int) -> Iterator[Figure]:
    """Keep all processors busy, and count the takeovers and corosync's new rings."""
    with contextlib.ExitStack() as stack:
        counters = [stack.enter_context(each.watched()) for each in contenders]
        before = [each.rings() for each in contenders]
        stack.enter_context(busy.processors(seconds))
        time.sleep(seconds)
        taken, after = [count() for count in counters], [each.rings() for each in contenders]
    names = [each.name for each in contenders]
    yield from each_of(
        FALSE.format(seconds=seconds), "times", {name: [count] for name, count in zip(names, taken, strict=True)}
    )
    rings = {each.name: [last - first] for each, first, last in zip(contenders, before, after, strict=True) if each.ring}
    yield from each_of("new rings (lost tokens) in that period", "times", rings)
