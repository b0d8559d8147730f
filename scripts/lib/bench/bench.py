"""Measures corolistener on real nodes, and the planner, the simulator and a large ledger without nodes."""

import argparse
import json
import shlex
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from lab.cluster import TUNED, Node, cannot
from lab.node import daemon_argv
from lab.rack import rack
from searches.large import opens_within, started

from bench import (
    adoption,
    at_rest,
    belongings,
    clients,
    commands,
    database,
    defaults,
    disk,
    heap,
    history,
    install,
    loss,
    migrations,
    mirror_writes,
    mirrors,
    monitor,
    pacemaker,
    pages,
    peers,
    place,
    planner,
    power_loss,
    profiles,
    repairs,
    storage,
    swarm,
    ten_vms,
    trials,
    vm_list,
    vms,
    waits,
    xapi,
)
from bench.figures import Figure, notes, table
from bench.scene import Scene, Takeover
from bench.stamps import MS
from corolistener.cli.setup.init_options import TIMERS

STOPWATCH = Path(__file__).with_name("stopwatch.py")
ROUNDS = {"takeover": 30, "stop": 15, "list": 40}
IDLE_S, QUICK_IDLE_S = 20.0, 3.0
QUORUM_NOTE = (
    "Quorum callback: the time at which the daemon or a probe on the new master received corosync's callback, whichever was"
    " earlier. The probe is a separate client of corosync's quorum service, and runs at the daemon's priority."
)
FIRST_NOTE = "{cause}: the probe was first in {probe} of {count}."
WITNESS_NOTE = (
    "Address: the time at which an observer process on the node read the kernel's netlink notification, or the time of the"
    " first ARP frame if that was earlier (the daemon sends it after adding the address). ARP: the kernel's timestamp of the"
    f" frame at the bridge. The token timeout is {TUNED['token']} ms. All nodes run on one machine and share its processors."
)
LIST_NOTE = (
    "-l: each process is timed on a node from spawn to exit. The commands alternate in one run, at the same real-time priority."
)

Progress = Callable[[str], None]


class Bench:
    """Data that the parts share: options and the figures so far."""

    def __init__(self, rounds: int | None, quick: bool, progress: Progress) -> None:
        self.rounds, self.quick, self.progress = rounds, quick, progress
        self.idle_s = QUICK_IDLE_S if quick else IDLE_S
        self.figures: list[Figure] = []

    def count(self, what: str) -> int:
        """Return how many rounds to run."""
        return self.rounds or (2 if self.quick else ROUNDS[what])

    def turns(self, usual: int) -> int:
        """Return how many rounds to run of a measurement that has `usual` rounds by default."""
        return self.rounds or (1 if self.quick else usual)

    def add(self, name: str, unit: str, values: Sequence[float], note: str = "", **goal: float) -> None:
        """Add a figure."""
        self.figures.append(Figure(name, unit, tuple(values), note=note, **goal))

    def repeat(self, what: str, happen: Callable[[], Takeover], count: int) -> list[Takeover]:
        """Run `count` takeovers, one after the other."""
        taken = []
        for number in range(1, count + 1):
            taken.append(happen())
            self.progress(f"{what} {number}/{count}: {ms(taken[-1].began, taken[-1].address):.0f} ms in total")
        return taken


def ms(begin: int, end: int) -> float:
    """Return the milliseconds between two timestamps."""
    return (end - begin) / MS


# -- the parts


def takeover(bench: Bench, scene: Scene) -> None:
    """Kill the master's node. Measures from the quorum callback on the new master to the address and the first ARP."""
    taken = bench.repeat("kill", scene.kill, bench.count("takeover"))
    report(bench, "node killed", taken)


def cuts(bench: Bench, scene: Scene) -> None:
    """Cut the master's link. Measures the same, and from the old master's own callback to the removal of its address."""
    taken = bench.repeat("cut", scene.cut, bench.count("takeover"))
    report(bench, "link cut", taken)
    values = [ms(each.lost, each.gone) for each in taken]
    bench.add("isolated master: own first callback → address gone", "ms", values, WITNESS_NOTE)


def report(bench: Bench, cause: str, taken: list[Takeover]) -> None:
    """Add the figures of takeovers with one cause."""
    values = [ms(each.quorum, each.address) for each in taken]
    bench.add(f"{cause}: quorum callback → address on the device", "ms", values, QUORUM_NOTE)
    values = [ms(each.quorum, each.arp) for each in taken]
    bench.add(f"{cause}: quorum callback → first gratuitous ARP on the wire", "ms", values, WITNESS_NOTE, median=5)
    first = [each.seen_by for each in taken].count("probe")
    values = [ms(each.news or each.quorum, each.address) for each in taken]
    note = FIRST_NOTE.format(cause=cause.capitalize(), probe=first, count=len(taken))
    bench.add(f"{cause}: daemon sees the node leave → address on the device", "ms", values, note)
    bench.add(f"{cause}: failure → address on the device", "ms", [ms(each.began, each.address) for each in taken])


def clean_stop(bench: Bench, scene: Scene) -> None:
    """Stop the master's node cleanly. Measures from SIGTERM to the address on the next node, and corosync's part of it."""
    taken = bench.repeat("stop", scene.stop, bench.count("stop"))
    values = [ms(each.began, each.address) for each in taken]
    bench.add("clean stop of the master's node: SIGTERM → address on the next master", "ms", values)
    bench.add("  of which the daemon's shutdown: SIGTERM → exit", "ms", [ms(each.began, each.ended) for each in taken])
    values = [ms(each.ended, each.quorum) for each in taken]
    bench.add("  of which corosync: its SIGTERM → quorum callback on the next master", "ms", values)


def listing(bench: Bench, scene: Scene) -> None:
    """Compare `corolistener -l` with `corosync-quorumtool -l`, with and without a daemon."""
    _, node = scene.calm()
    raced(bench, node, "with a daemon")
    node.stop_daemon()
    raced(bench, node, "without a daemon")
    node.start_daemon()
    scene.calm()


def raced(bench: Bench, node: Node, how: str) -> None:
    """Measure both programs, and an interpreter that only imports modules."""
    bench.progress(f"-l {how}")
    ours, theirs = [*daemon_argv()[:1], "-l"], ["corosync-quorumtool", "-l"]
    bare = [sys.executable, "-c", "import argparse, json, socket"]
    argv = [sys.executable, "-I", str(STOPWATCH), str(bench.count("list")), *ours, "--", *theirs, "--", *bare]
    listed, tool, interpreter = json.loads(node.run(argv, timeout=600).stdout)
    bench.add(f"corolistener -l {how}", "ms", listed, LIST_NOTE)
    bench.add(f"corosync-quorumtool -l, {how}", "ms", tool, LIST_NOTE)
    bench.add("python -c 'import argparse, json, socket'", "ms", interpreter, LIST_NOTE)
    ratios = [mine / its for mine, its in zip(listed, tool, strict=True)]
    bench.add(
        f"corolistener -l : corosync-quorumtool -l, {how}", "×", ratios, LIST_NOTE, median=1 if how == "with a daemon" else 1.2
    )


def planned(bench: Bench) -> Iterator[Figure]:
    """Measure relocation plans for 1,000 nodes and up to 100,000 VMs, `plan --any`, and `balance`."""
    rounds = bench.turns(planner.ROUNDS)
    yield from (found := planner.figures(rounds))
    yield from (*planner.any_losses(False, rounds), *planner.any_losses(True, rounds))
    yield from planner.balancing(rounds)
    bench.progress(planner.growth(found))


def ledgers(bench: Bench) -> Iterator[Figure]:
    """Measure in virtual time how long a ledger of 100,000 VMs takes to open if one of three nodes has an older one."""
    taken = opens_within(started(100_000))
    assert taken is not None, "the ledger did not open"
    yield Figure("ledger of 100,000 VMs opens", "s", (taken / 1000,), note="virtual seconds from power on")


Measure = Callable[[Bench], Iterable[Figure]]


def staged(*steps: Callable[[Bench, Scene], None]) -> Measure:
    """Return a measurement that runs the steps on three nodes with the tuned timers. The steps add their figures themselves."""

    def measure(bench: Bench) -> Iterable[Figure]:
        with Scene(**TUNED) as scene:
            for step in steps:
                step(bench, scene)
        return ()

    return measure


def profiled(profile: str, bench: Bench) -> Iterator[Figure]:
    """The load lasts three periods of rest."""
    return profiles.figures(profile, bench.turns(storage.ROUNDS), 3 * bench.idle_s, bench.progress)


def stored(kind: str, bench: Bench) -> Iterator[Figure]:
    """Measure a VM's failover on one kind of storage."""
    return storage.figures(kind, bench.turns(storage.ROUNDS), bench.progress)


class Part(NamedTuple):
    """A part of the bench. `needs`: each function returns in one line why this machine cannot run the part, or ''.
    `rounds`: the number that the command line gives for this part alone."""

    about: str
    measure: Measure
    needs: tuple[Callable[[], str], ...] = (cannot,)
    rounds: int | None = None


WITH_VMS = (cannot, vms.cannot)
WITH_PEERS = (cannot, pacemaker.fetch)
PARTS = {
    "peers/address": Part(
        "the address, against Pacemaker and keepalived", lambda b: peers.address(b.turns(peers.ROUNDS), b.progress), WITH_PEERS
    ),
    "peers/vm": Part(
        "a VM's failover, against Pacemaker", lambda b: peers.vm(b.turns(peers.ROUNDS), b.progress), (*WITH_VMS, *WITH_PEERS)
    ),
    "peers/defaults": Part(
        "a VM's failover with the default settings, against the last release and Pacemaker",
        lambda b: defaults.figures(b.turns(peers.ROUNDS), b.progress),
        (*WITH_VMS, *WITH_PEERS),
    ),
    "peers/power-loss": Part(
        "a power loss without a fence agent, against the last release and Pacemaker with sbd",
        lambda b: power_loss.figures(b.turns(peers.ROUNDS), b.progress),
        (*WITH_VMS, *WITH_PEERS),
    ),
    "peers/ten-vms": Part(
        "the failover of ten VMs, against the last release and Pacemaker",
        lambda b: ten_vms.figures(b.turns(peers.ROUNDS), b.progress),
        (*WITH_VMS, *WITH_PEERS),
    ),
    "peers/at-rest": Part(
        "the cost of a node with VMs at rest, against the last release and Pacemaker",
        lambda b: at_rest.figures(b.turns(at_rest.ROUNDS), b.quick, b.progress),
        (*WITH_VMS, *WITH_PEERS),
    ),
    "peers/rest": Part(
        "memory and processor time at rest", lambda b: peers.rest(b.turns(peers.ROUNDS), b.idle_s, b.progress), WITH_PEERS
    ),
    "peers/load": Part("false takeovers under full load", lambda b: peers.load(b.quick, b.progress), WITH_PEERS),
    "takeover": Part("the steps of a takeover after a kill and a cut of the master", staged(takeover, cuts)),
    "clean-stop": Part("the steps of a takeover after a clean stop of the master", staged(clean_stop)),
    "list": Part("`corolistener -l` against corosync-quorumtool", staged(listing)),
    "vms/kill": Part("the steps of a VM's failover", lambda b: vms.kills(b.turns(vms.ROUNDS), b.progress), WITH_VMS),
    "vms/moves": Part("30 lost VMs, and live migrations", lambda b: vms.moves(b.turns(vms.ROUNDS), b.progress), WITH_VMS),
    "vms/suspend": Part("30 VMs on a node that is cut off", lambda b: vms.suspends(b.turns(vms.ROUNDS), b.progress), WITH_VMS),
    "vms/idle": Part("a daemon with 100 VMs at rest", lambda b: vms.idle(b.idle_s, b.quick, b.progress), WITH_VMS),
    "vms/migrations": Part(
        "`vm migrate` and `drain`, against the last release and plain virsh",
        lambda b: migrations.figures(b.turns(migrations.ROUNDS), b.progress),
        WITH_VMS,
    ),
    "vms/adoption": Part(
        "1,000 VMs of libvirt's test driver on three daemons",
        lambda b: adoption.figures(b.turns(adoption.ROUNDS), b.progress),
        WITH_VMS,
    ),
    "vms/waits": Part(
        "commands, requests and pages with 3 and with 300 VMs",
        lambda b: waits.figures(b.turns(waits.ROUNDS), b.progress),
        WITH_VMS,
    ),
    "vms/list": Part(
        "`vm list`, `status` and the daemons at rest with 300 VMs, against the last release",
        lambda b: vm_list.figures(b.turns(vm_list.ROUNDS), b.progress),
        WITH_VMS,
    ),
    "commands": Part(
        "the processor time of commands, against the last release",
        lambda b: commands.figures(b.turns(commands.ROUNDS), b.progress),
        WITH_VMS,
    ),
    "heap": Part(
        "Python's heap at rest, for two hours", lambda b: heap.figures(b.turns(heap.ROUNDS), b.quick, b.progress), WITH_VMS
    ),
    "trials": Part("trial starts of 100 VMs", lambda b: trials.figures(b.quick), (*WITH_VMS, belongings.cannot)),
    "state": Part(
        "the copy of UEFI variables and TPM state",
        lambda b: belongings.figures(b.turns(vms.ROUNDS), b.idle_s, b.quick, b.progress),
        (*WITH_VMS, belongings.cannot),
    ),
    "disk": Part("the heartbeat disk", lambda b: disk.figures(b.rounds, b.idle_s, b.quick, b.progress), WITH_VMS),
    **{
        f"storage/{kind}": Part(f"a VM's failover on {title}", partial(stored, kind), (rack.cannot,))
        for kind, title in storage.KINDS.items()
    },
    **{
        f"storage/{profile}": Part(
            f"the README's recipe with {profile} timers: load, outages and power losses",
            partial(profiled, profile),
            (rack.cannot,),
        )
        for profile in TIMERS
    },
    "storage/mirror-writes": Part(
        "writes to a mirror, against a hand-made DRBD and a plain volume",
        lambda b: mirror_writes.figures(b.turns(mirror_writes.ROUNDS), b.progress),
        (rack.cannot,),
    ),
    "storage/mirrors": Part(
        "a pair with qnetd, without and with mirrors",
        lambda b: mirrors.figures(b.turns(mirrors.ROUNDS), b.progress),
        (rack.cannot,),
    ),
    "storage/third-node": Part(
        "a mirrored pair with a third node: the survivor's stall, and lost writes",
        lambda b: mirrors.with_third_node(b.turns(mirrors.ROUNDS), b.progress),
        (rack.cannot,),
    ),
    "xapi": Part("xapi's query, and the time until a host is dead", lambda b: xapi.figures(b.rounds, b.quick, b.progress)),
    "install": Part("the installation on Debian hosts", lambda b: install.figures(b.turns(install.ROUNDS), b.progress)),
    "clients": Part("messages through ports, 1,200 clients", lambda b: clients.figures(b.rounds or 5, b.quick, b.progress)),
    "repairs": Part("a killed service and a killed primary", lambda b: repairs.figures(b.turns(repairs.ROUNDS), b.progress)),
    "database": Part("the promotion of PostgreSQL", lambda b: database.figures(b.turns(database.ROUNDS), b.progress)),
    "poweroff": Part("the database after a poweroff, on Debian hosts", lambda b: database.poweroff(b.turns(3), b.progress)),
    "planner": Part("relocation plans and `plan --any`", planned, ()),
    "simulator": Part("cost against size: adoption in the simulator", lambda b: swarm.figures(b.turns(1), b.quick), ()),
    "loss": Part("processor time after the loss of a node", lambda b: loss.figures(b.turns(5), b.quick), ()),
    "ledger": Part("opening a ledger of 100,000 VMs", ledgers, ()),
    "events": Part("the store of events", lambda b: history.figures(b.count("list"), b.quick), ()),
    "monitor": Part("the web page and the metrics", lambda b: monitor.figures(b.turns(5), b.idle_s, b.progress)),
}
"""All parts, in the order in which they run. A part that yields its figures keeps the earlier ones if it fails."""


def chosen(words: Sequence[str]) -> dict[str, Part]:
    """Return the parts for words NAME or NAME:ROUNDS, in the order of PARTS. `vms` means all parts `vms/...`.

    Raises ValueError for any other word.
    """
    wanted = dict(PARTS) if not words or "all" in words else {}
    for word in (each for each in words if each != "all"):
        name, colon, rounds = word.partition(":")
        meant = [each for each in PARTS if name in (each, each.partition("/")[0])]
        if not meant:
            raise ValueError(f"no part named {word!r}; there are: {' '.join(PARTS)} all")
        if colon and not (rounds.isdecimal() and int(rounds)):
            raise ValueError(f"{word}: expected a number of rounds after the colon, as in {name}:3")
        wanted |= {each: PARTS[each]._replace(rounds=int(rounds) if colon else None) for each in meant}
    return {name: wanted[name] for name in PARTS if name in wanted}


def obstacle(parts: Iterable[Part]) -> str:
    """Return in one line why this machine cannot run the parts, or ''."""
    needs = dict.fromkeys(need for part in parts for need in part.needs)
    return next(filter(None, (need() for need in needs)), "")


def run(bench: Bench, parts: Mapping[str, Part], wait_s: float, command: str = "") -> list[str]:
    """Run the parts, and return the names of those that failed. Ctrl-C ends the run, and keeps the figures so far.

    With a `command`, each part is recorded as soon as it has finished.
    """
    failed, rounds = [], bench.rounds
    for position, (name, part) in enumerate(parts.items()):
        bench.rounds = part.rounds or rounds
        try:
            place.quiet(wait_s, bench.progress)
            bench.progress(f"{name} begins")
            began, first = time.monotonic(), len(bench.figures)
            commit, load = place.commit(), place.load()
            for figure in part.measure(bench):
                bench.figures.append(figure)
            bench.progress(f"{name} took {time.monotonic() - began:.0f} s")
            if command:
                found = [figure for figure in bench.figures[first:] if figure.values]
                loads, rows = f"{load:.1f} before, {place.load():.1f} after", [figure.row() for figure in found]
                pages.record({name: place.Run(command, commit, place.machine(), loads, rows, notes(found))})
        except KeyboardInterrupt:
            return [*failed, *list(parts)[position:]]
        except pages.RefusedError as error:
            bench.progress(f"{name}: {error}")
            failed.append(name)
        except Exception:  # noqa: BLE001
            bench.progress(f"{name} failed: {traceback.format_exc()}")
            failed.append(name)
    return failed


def lines(bench: Bench) -> Iterator[str]:
    """Return the lines to print."""
    yield from table(bench.figures)
    yield ""
    yield from notes(bench.figures)


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    listed = "parts:" + "".join(f"\n  {name:23}{part.about}" for name, part in PARTS.items())
    top = argparse.ArgumentParser("scripts/bench", None, __doc__, listed, formatter_class=argparse.RawDescriptionHelpFormatter)
    top.add_argument(
        "parts",
        nargs="*",
        metavar="PART",
        help="the parts to run, or all (the default); `vms` means vms/*; PART:N runs N rounds",
    )
    top.add_argument("--rounds", type=int, metavar="N", help="rounds per measurement (default: each part has its own number)")
    top.add_argument("--idle", type=float, metavar="S", help=f"seconds of each period at rest (default: {IDLE_S:g})")
    top.add_argument("--quick", action="store_true", help="quick test: one or two rounds, and short periods of rest and load")
    top.add_argument("--wait", type=float, default=0, metavar="S", help="wait up to S seconds until the machine is idle")
    top.add_argument("--json", action="store_true", help="print JSON instead of a table")
    top.add_argument("--record", action="store_true", help=f"also write the figures into {place.DATA}, and update the pages")
    return top


def tell(text: str) -> None:
    """Report progress."""
    print(f"bench: {text}", file=sys.stderr, flush=True)


def check_recordable(parts: Mapping[str, Part], rounds: int | None, quick: bool) -> None:
    """Raise ValueError if `pages.record` would refuse the run after all its work."""
    if quick:
        raise ValueError("--quick only tests the bench, so it cannot be used with --record")
    shown = {part for part, _ in pages.SHOWN} - {pages.AT_REST}
    for name, part in parts.items():
        if name in shown and (part.rounds or rounds or pages.LEAST_ROUNDS) < pages.LEAST_ROUNDS:
            raise ValueError(f"{name} is shown in {pages.PAGE}: --record needs at least {pages.LEAST_ROUNDS} rounds")


def main() -> int:
    """Run the program. Returns its exit status."""
    options = parser().parse_intermixed_args()
    try:
        parts = chosen(options.parts)
        if not all(value is None or 0 < value <= 3600 for value in (options.rounds, options.idle)):
            raise ValueError("--rounds and --idle must be above 0, and at most 3600")
        if options.record:
            check_recordable(parts, options.rounds, options.quick)
    except ValueError as error:
        tell(str(error))
        return 2
    if reason := obstacle(parts.values()):
        tell(reason)
        return 1
    start = f"{place.machine()}; load average {place.load():.1f} before"
    bench = Bench(options.rounds, options.quick, tell)
    bench.idle_s = options.idle or bench.idle_s
    failed = run(bench, parts, options.wait, shlex.join(["scripts/bench", *sys.argv[1:]]) if options.record else "")
    bench.figures = [figure for figure in bench.figures if figure.values]
    where = f"{start}, {place.load():.1f} after"
    if failed:
        where += f". These parts did not finish: {', '.join(failed)}"
    if options.json:
        print(json.dumps({"where": where, "figures": [figure.plain() for figure in bench.figures]}, indent=2))
    else:
        print(where, "", *lines(bench), sep="\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
