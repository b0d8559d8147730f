"""VMs outlive their daemons (safety rule 49), with real keepers, corosync and guests."""

import contextlib
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.effects.keeper import files
from lab.machine import CHECKOUT
from lab.node import Node, daemon_argv
from lab.run_with_dog import POISON
from lab.stories import everything, holds_nothing, noted, status
from lab.texts import CLOUD_IP
from lab.vm_stories import Vms, vms
from lab.waiting import assert_stays, wait_for

pytestmark = pytest.mark.usefixtures("machine_can")

TIMERS = {"token": 2000, "coefficient": 0}
FENCING = {"agent": None, "watchdog_timeout_ms": 6000}
BEYOND_S = 14
"""Longer than lease + the watchdog's timeout + margin."""
HELD = "are held: repair the daemon, do not reboot"
KEEPER_BYTES = 20_000_000 if sys.version_info < (3, 15) else 24_000_000
"""The interpreter of Python 3.15 is larger."""
QUEUES_KIB = 3 * 1028
"""corosync's three queues of a connection. Their pages appear in the keeper one by one."""


@contextlib.contextmanager
def cluster() -> Iterator[Vms]:
    """`web` runs on the master n1, and `db` on n3."""
    with vms(dogs=True, timers=TIMERS, fencing=FENCING) as made:
        made.start("web", made.node(1))
        made.start("db", made.node(3))
        wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
        yield made
        assert not [node.name for node in made.cluster.nodes if "armed by a write" in node.dog.told]


def holds(node: Node) -> bool:
    """The product's reader would refuse the file, because the node has another boot id."""
    path = node.path("/run/corolistener/hold/report")
    until = re.search(rb'"until":(\d+)', path.read_bytes()) if path.exists() else None
    return until is not None and int(until[1]) > files.now_ms()


def keepers(node: Node) -> list[int]:
    return [each.pid for each in node.processes() if "keeper.process" in " ".join(each.argv)]


def said(node: Node, text: str) -> int:
    return (node.output("daemon") + node.output("keeper")).count(text)


def lose_daemons(*nodes: Node) -> None:
    for node in nodes:
        node.stop("daemon", signal.SIGKILL)
    wait_for(lambda: all(said(node, HELD) for node in nodes), "the keepers say that they hold")


def unharmed(made: Vms, seconds: float = BEYOND_S) -> None:
    def never_paused(name: str) -> bool:
        return [each.until for each in made.witness.intervals(name, "running")] == [None]

    def well() -> bool:
        return never_paused("web") and never_paused("db") and all(node.on for node in made.cluster.nodes)

    assert_stays(well, "no VM has paused, and no host was reset", seconds, every=0.2)
    assert not [line for node in made.on for line in noted(node, "vm-suspended")]


def whole(made: Vms) -> None:
    def sees_all(node: Node) -> bool:
        return made.capable(node) and all(each["eligible"] for each in status(node)["nodes"])

    wait_for(lambda: all(map(sees_all, made.on)), "all daemons work together")


def small_and_locked(pid: int) -> None:
    kib = {name: int(size) for name, size in re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())}
    assert (kib["RssAnon"] + kib["RssFile"] + QUEUES_KIB) * 1024 < KEEPER_BYTES, kib
    assert kib["VmLck"] >= kib["VmRSS"]


def test_vms_outlive_all_daemons_until_a_host_is_cut_off() -> None:
    with cluster() as made:
        n1, n2, n3 = made.cluster.nodes
        lose_daemons(n1, n2, n3)
        wait_for(lambda: holds_nothing(n1), "the keeper has ended the service")
        unharmed(made, 3)
        for node in (n1, n2):
            node.start_daemon()
        wait_for(lambda: noted(n1, "node-held", node=3) and made.capable(n1), "two daemons work, and see the hold")
        unharmed(made, 1)
        [keeper] = keepers(n3)
        small_and_locked(keeper)

        n3.cut(carrier=True)
        made.runs_on("db", n1, n2)
        assert n3.dog.bitten
        assert "fed by a close" not in n3.dog.told
        assert said(n3, HELD) == 1
        assert said(n3, "the hold has ended, and no daemon works: the watchdog resets this host in about") == 1


def test_vms_outlive_a_bad_update_a_stalled_daemon_dying_keepers_and_broken_cores() -> None:
    with cluster() as made:
        n1, n2, n3 = made.cluster.nodes
        wait_for(lambda: everything(n1), "the master serves")
        n1.run(["mount", "-t", "tmpfs", "empty", str(CHECKOUT / "corolistener")])  # in this node's mount namespace
        lose_daemons(n1)
        wait_for(lambda: everything(n2) and not n1.holds(CLOUD_IP), "the cloud IP has moved")
        assert not n1.service_running()  # its lock files stay until `let-go` can be run
        n1.run(["umount", str(CHECKOUT / "corolistener")])

        n3.pause_daemon()
        n1.start("keeper", daemon_argv("keeper"), restart="always", delay_s=0.25)
        wait_for(lambda: keepers(n1) == [n1.pid("keeper")], "the supervised keeper has replaced the daemon's")
        wait_for(lambda: said(n1, HELD) == 2, "it continues the hold")
        n1.send("keeper", signal.SIGKILL)
        wait_for(lambda: said(n1, HELD) == 3, "the next keeper continues the hold")
        unharmed(made)
        assert not said(n2, HELD)

        n3.resume_daemon()
        n1.start_daemon(supervised=True)
        whole(made)
        wait_for(lambda: said(n3, "a daemon is in charge"), "the keeper says so")

        n2.cli("panic", "--reason", POISON, check=False)
        wait_for(lambda: all(node.exits("daemon")[-1:] == [70] for node in made.on), "every daemon has ended")
        whole(made)
        unharmed(made, 1)
        for node in made.on:
            [journal] = node.path("/var/lib/corolistener").glob("journal-aborted-*")
            assert journal.name in "".join(noted(node, "broken"))


def test_a_hanging_corosync_does_not_delay_the_end_of_the_service() -> None:
    with vms(dogs=True, timers=TIMERS, fencing=FENCING | {"watchdog_timeout_ms": 60_000}) as made:
        n1 = made.node(1)
        wait_for(lambda: everything(n1) and holds(n1), "the master serves, and its keeper has a hold")
        n1.cli("settings", "set", "fencing.hold_s=500")
        permit = n1.path("/run/corolistener/hold/permit")
        wait_for(lambda: b'"most_ms":500000' in permit.read_bytes(), "the keeper knows the limit of its hold")
        n1.pause_daemon()
        n1.pause_corosync()
        wait_for(lambda: holds_nothing(n1), "the keeper has released everything")
        assert n1.on
        n1.power_off()
