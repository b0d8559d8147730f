"""Starts three real corosync nodes with corolistener and six VMs on this machine, and kills the master's node. It prints the
takeover, the proof that the node is off, and when its VMs run elsewhere.

Everything runs in network namespaces and is removed afterwards.
"""

import argparse
import os
import re
import runpy
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from lab import kept
from lab.agents import Power
from lab.cluster import CHECKOUT, CLOUD_IP, NETWORK, SEED, Cluster, LabError, Node, VmWitness, cannot, wait_for
from lab.machine import tell
from lab.page import serve_page
from lab.vm_stories import cared_for
from lab.vm_stories import settings as vm_settings

from bench import stamps, timeline
from bench.sight import Sight
from bench.timeline import Moment

LIMIT_S = 90.0
LATE_S = 0.3 if sys.stdout.isatty() else 3.0
"""A moment is printed when it is this old (s), because an earlier moment may be reported later. Only a terminal needs haste."""
SHORT_TOKEN_MS = 300
VMS = ("web", "db", "mail", "dns", "shop", "wiki")


@contextmanager
def step(what: str) -> Iterator[None]:
    """Print what the demo waits for, and how long it took."""
    print(f"  {what} ... ", end="", flush=True)
    begin = time.monotonic()
    yield
    print(f"{time.monotonic() - begin:.1f} s", flush=True)


def heading(text: str) -> None:
    """Print a line, in bold if the terminal supports it."""
    bold = sys.stdout.isatty() and "NO_COLOR" not in os.environ
    print(f"\n\033[1m{text}\033[0m" if bold else f"\n{text}", flush=True)


def begin(cluster: Cluster) -> Node:
    """Start everything. Returns the master when it has taken all its duties."""
    addresses = ", ".join(f"{node.name} {node.address}" for node in cluster.nodes)
    print(f"  nodes: {addresses}; cloud IP {CLOUD_IP}")
    with step("libvirtd answers on every node"):
        cluster.start_hypervisors()
    with step("corosync forms a ring and is quorate"):
        cluster.start_corosync()
        cluster.wait_quorate()
    with step("corolistener agrees on a master, which takes address, locks and service"):
        cluster.start_daemons(supervised=True)
        wait_for(lambda: complete(cluster), "a master with address, locks and service", LIMIT_S, 0.1)
    return cluster.node(cluster.holders()[0])


def complete(cluster: Cluster) -> bool:
    """Return whether one node has taken all duties of the master, and every daemon is in its view."""
    holders = cluster.holders()
    if len(holders) != 1:
        return False
    master = cluster.node(holders[0])
    if len(master.lock_files()) < 2 or not master.service_running():
        return False
    views = [line.fields.get("members", "") for line in stamps.lines(master.log_text()) if line.code == "view"]
    return len(views[-1].split(",")) == len(cluster.nodes)


def listing(node: Node) -> None:
    """Print the output of `corolistener -l` on the node."""
    print(f"\n{node.name}# corolistener -l\n{node.cli('-l').stdout}", end="", flush=True)


# -- VMs


def populate(cluster: Cluster) -> dict[str, Node]:
    """Start two VMs on each node, like their users. Returns the node of each VM when the cluster manages all of them."""
    homes = {name: cluster.nodes[place // 2] for place, name in enumerate(VMS)}
    with step(f"six VMs are started, and the cluster manages them: {', '.join(VMS)}"):
        for name, node in homes.items():
            cluster.storage.create_image(name)
            node.hypervisor.define(name)
            node.hypervisor.virsh("start", name)
        cared_for(cluster.nodes, *homes)
    return homes


def moved(node: Node) -> None:
    """Print the output of `corolistener vm list` on the node."""
    print(f"\n{node.name}# corolistener vm list\n{node.cli('vm', 'list').stdout}", end="", flush=True)


def downtimes(cluster: Cluster, witness: VmWitness, lost: dict[str, Node]) -> None:
    """Print how long each lost VM did not run. The witness gets the times from the QEMU processes themselves."""
    print()
    for name, old in lost.items():
        new = cluster.node(int(witness.running_on(name)[0].removeprefix("n")))
        down = (witness.first_running(name, new) - witness.last_running(name, old)) / 1e9
        print(f"{'':24}    VM {name}: {old.name} to {new.name}, down for {down:.1f} s")
    witness.assert_never_twice()
    print(f"{'':24}    no VM ran twice at any moment, and no image had two writers", flush=True)


# -- the takeover


class Story:
    """The takeover after the loss of `victim`: the moments known so far, and which of them are printed."""

    def __init__(self, cluster: Cluster, victim: Node, sight: Sight, began: int, vms: Collection[str]) -> None:
        self.cluster, self.victim, self.sight, self.began, self.vms = cluster, victim, sight, began, vms
        self.survivors = cluster.others(victim)
        self.printed = set[tuple[str, str]]()
        self.quorum: int | None = None

    def moments(self) -> list[Moment]:
        """Return all moments known so far, in order of time."""
        found = [timeline.spoken(self.sight.wire(), CLOUD_IP, {node.mac: node.name for node in self.survivors})]
        for node in self.survivors:
            found += [timeline.noticed(node.name, fact, CLOUD_IP, self.victim.nodeid) for fact in self.sight.on(node)]
            found += [timeline.told(node.name, line) for line in stamps.lines(node.log_text(), self.began)]
            started = [wall for wall, what in node.service_log() if what == "start" and wall >= self.began]
            found += [Moment(wall, node.name, "service started", "service") for wall in started]
        return timeline.first_each(moment for moment in found if moment)

    def tell(self) -> None:
        """Print the moments that are old enough and not printed yet."""
        known = self.moments()
        if self.quorum is None:
            master = next((moment.node for moment in known if moment.by == "bridge"), None)
            self.quorum = next((each.wall for each in known if (each.node, each.what) == (master, timeline.QUORUM)), None)
            if self.quorum is None:
                return
        old = [moment for moment in known if moment.wall < time.time_ns() - LATE_S * 1e9]
        new = [moment for moment in old if (moment.node, moment.what) not in self.printed]
        for text in timeline.rows(new, self.began, self.quorum):
            print(text, flush=True)
        self.printed |= {(moment.node, moment.what) for moment in new}

    def over(self) -> bool:
        """Return whether every survivor has the new corosync.conf, every lost VM runs, and every moment is printed."""
        self.tell()
        known = self.moments()
        done = {moment.node for moment in known if moment.what.endswith(timeline.RELOADED)}
        run = {moment.what for moment in known} >= {f"VM {name} {timeline.RUNS}" for name in self.vms}
        return len(done) == len(self.survivors) and run and len(self.printed) >= len(known)


def takeover(cluster: Cluster, master: Node, homes: dict[str, Node]) -> None:
    """Kill the master's node and print what follows."""
    lost = {name: node for name, node in homes.items() if node is master}
    with Power(cluster), cluster.vm_witness() as witness, Sight(cluster, *cluster.others(master)) as sight:
        for name, node in homes.items():
            witness.await_running(name, node)
        heading(f"The node of the master, {master.name}, loses power")
        print(timeline.HEAD, flush=True)
        began = time.time_ns()
        tell(master.init.pid, signal.SIGKILL)
        story = Story(cluster, master, sight, began, lost)
        kill = Moment(began, master.name, "SIGKILL of everything on this node")
        print(*timeline.rows([kill], began, None), flush=True)
        master.power_off()
        wait_for(story.over, "everything is taken over", LIMIT_S, 0.1)
        downtimes(cluster, witness, lost)
    versions = {node.name: running_version(node) for node in story.survivors}
    print(f"{'':24}    corosync itself has loaded version " + ", ".join(f"{of} on {name}" for name, of in versions.items()))


def running_version(node: Node) -> str:
    """Return the config_version that corosync has loaded on a node."""
    return node.run(["corosync-cmapctl", "-g", "totem.config_version"]).stdout.split()[-1]


# -- the program


def kept_directory() -> Path:
    """Return the directory in which scripts/lab looks for a lab, so that it can use this one."""
    directory: Path = runpy.run_path(str(CHECKOUT / "scripts/lab"))["directory"]()
    return directory


def named_conf(*arguments: Any, **timers: Any) -> str:
    """Return the example corosync.conf with the nodes' names, so that all output calls a node as the lab does."""
    return re.sub(r"(\t+)nodeid: (\d+)\n", r"\g<0>\1name: n\2\n", SEED["conf"](*arguments, **timers))


def run(keep: bool, token: int | None) -> None:
    """Run the demo. Raises LabError or AssertionError if it fails."""
    timers: dict[str, Any] = {"token": token or 1000, "coefficient": 0}
    if timers["token"] <= SHORT_TOKEN_MS:
        timers["join"] = 30
    directory = kept_directory() if keep else None
    if directory:
        kept.make_room(directory)
    heading(f"Three nodes in network namespaces on {NETWORK}.0/24, the example corosync.conf, token {timers['token']} ms")
    # A self-check would report that the example's ring is not encrypted, and that the power switch has ended with the demo.
    settings = vm_settings(SEED["nodes"], {}, cluster={"self_check_s": 0})
    cluster = Cluster(**SEED | {"conf": named_conf}, **timers, directory=directory, hypervisor=True, settings=settings)
    cluster.up()
    stay = False
    try:
        master = begin(cluster)
        listing(master)
        homes = populate(cluster)
        moved(master)
        takeover(cluster, master, homes)
        listing(cluster.node(cluster.holders()[0]))
        moved(cluster.node(cluster.holders()[0]))
        page = serve_page(cluster.others(master)[0]) if keep else ""
        stay = keep
    finally:
        if stay:
            kept.save(cluster, daemons=True)
        else:
            print()
            with step("cleaning up"):
                cluster.down()
    if stay:
        survivor = cluster.others(master)[0]
        heading(f"The cluster keeps running. Its web page is {page}")
        print(f"  scripts/lab exec {survivor.name} corolistener status    runs a command on {survivor.name}")
        print(f"  scripts/lab start {master.name}                       powers {master.name} on again")
        print("  scripts/lab down                           ends the cluster and the page")
        print("docs/guide/tutorial.md goes on from here.")


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    top = argparse.ArgumentParser(prog="scripts/demo", description=__doc__)
    top.add_argument("--keep", action="store_true", help="leave the nodes running, with their web page, for scripts/lab")
    top.add_argument("--token", type=int, metavar="MS", help="corosync's token timeout (default 1000)")
    return top


def guarded(program: Callable[[], None]) -> int:
    """Run `program` and return the exit status. An error is printed in one line, and a signal also cleans up."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        program()
    except (LabError, AssertionError) as error:
        print(f"\ndemo: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


def main() -> int:
    """Run the program. Returns its exit status."""
    options = parser().parse_args()
    if options.token is not None and options.token < 100:
        print("demo: the token timeout must be at least 100 ms", file=sys.stderr)
        return 2
    if reason := cannot():
        print(f"demo: {reason}", file=sys.stderr)
        return 1
    return guarded(lambda: run(options.keep, options.token))


if __name__ == "__main__":
    sys.exit(main())
