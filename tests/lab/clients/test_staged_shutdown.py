"""The staged shutdown through both doors, `corolistener leave` and `corosync-cfgtool -H`, with real voters and trackers."""

import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from corolistener.cli.common.waiting import EX_NOT_YET
from corolistener.client import Client, connect
from corolistener.corosync.cfg import Cfg
from corolistener.errors import RequestRefused
from lab.cluster import Cluster, Node, daemon_argv
from lab.conftest import raise_cluster
from lab.machine import LIMIT_S
from lab.probe_bindings import probes
from lab.stories import CALM, FENCING, assert_refused, await_settled, holds_nothing, noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for

probe = pytest.fixture(probes, name="probe")
DOORS = {"leave": daemon_argv("leave"), "cfgtool": ["corosync-cfgtool", "-H"]}
PATIENT_MS = 100_000
both_doors = pytest.mark.parametrize("door", DOORS)


@pytest.fixture(scope="module")
def cluster(machine_can: None) -> Iterator[Cluster]:
    settings = {**FENCING, "cluster": {"on_takeover": "keep"}, "control": {"shutdown_timeout_ms": PATIENT_MS}}
    made = raise_cluster(True, True, settings=settings, **CALM)
    yield made
    made.down()


@pytest.fixture
def master(cluster: Cluster) -> Node:
    """Return the master, which is started again if the last test has ended it. No vote times out."""
    node = cluster.node(1)
    if node.pid("corosync") is None:
        node.start_corosync(wait=True)
    if node.pid("daemon") is None:
        node.start_daemon()
    await_settled(cluster, node)
    corosync_waits(node, PATIENT_MS)
    return node


def corosync_waits(node: Node, ms: int) -> None:
    node.run(["corosync-cmapctl", "-s", "cfg.shutdown_timeout", "u32", str(ms)])


def voter(node: Node, name: str) -> Client:
    client = connect(str(node.path("/run/corolistener")), LIMIT_S, name=name)
    client.subscribe()
    return client


def event(client: Client, kind: str) -> Any:
    return next(each for each in client.events(LIMIT_S) if each.kind == kind)


def begin(node: Node, door: str, *words: str) -> Any:
    return node.popen([*DOORS[door], *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def ends(command: Any, ok: bool) -> str:
    said: str = command.communicate(timeout=LIMIT_S)[0]
    assert (command.returncode == 0 and "Could not shutdown" not in said) is ok, said  # corosync-cfgtool always exits with 0
    return said


def has_left(node: Node) -> None:
    """Wait until both programs have ended. The others must have got a farewell, and never a loss."""
    wait_for(lambda: node.pid("daemon") is None and node.pid("corosync") is None, "daemon and corosync have ended")
    assert holds_nothing(node)
    other = node.cluster.node(2)
    wait_for(lambda: '"leave_reason": "farewell"' in other.cli("nodes", "--json").stdout, "the farewell has arrived")
    assert not noted(other, "left", node=node.nodeid)


@both_doors
def test_a_second_yes_does_not_count_and_a_late_voter_may_refuse(master: Node, door: str) -> None:
    with voter(master, "eager") as eager, voter(master, "slow"):
        command = begin(master, door)
        assert not event(eager, "TRY_SHUTDOWN").forced
        assert [eager.request("reply-shutdown", {"yes": True})["counted"] for _ in range(2)] == [True, False]
        assert status(master)["info"]["flags"] == ["shutdown"]
        assert "has begun already" in assert_refused(master, "leave")
        ends(begin(master, "cfgtool"), ok=False)
        with voter(master, "backup") as late:
            event(late, "TRY_SHUTDOWN")
            late.reply_shutdown(False, "a backup is running")
        said = ends(command, ok=False)
        reason = event(eager, "SHUTDOWN_CANCELLED").reason
    assert "refused by backup (pid 0): a backup is running" in reason  # this process is outside the node's namespace
    assert door == "cfgtool" or reason in said
    assert status(master)["acting"]


def test_silence_is_a_no_before_corosync_gives_up(master: Node) -> None:
    corosync_waits(master, 5000)
    with voter(master, "silent") as silent:
        assert master.cli("services").stdout.splitlines()[1].split() == ["silent", "0", "-", "yes"]
        ends(begin(master, "cfgtool"), ok=False)
        assert "silent (pid 0): no answer within 3000 ms" in event(silent, "SHUTDOWN_CANCELLED").reason


@both_doors
def test_a_withdrawn_request_is_announced_and_the_node_stays(master: Node, door: str) -> None:
    with voter(master, "slow") as slow:
        command = begin(master, door)
        event(slow, "TRY_SHUTDOWN")
        command.kill()
        ends(command, ok=False)
        if door == "cfgtool":  # corosync does not report this, so the daemon asks when its voters have agreed
            wait_for(lambda: "corosync-cfgtoo" not in master.run(["corosync-cmapctl", "-m", "stats"]).stdout, "it is gone")
            slow.reply_shutdown(True)
        event(slow, "SHUTDOWN_CANCELLED")
    assert status(master)["acting"]


@both_doors
def test_a_foreign_no_does_not_count_and_a_disconnect_is_a_yes(master: Node, door: str) -> None:
    with voter(master, "agrees") as agrees, voter(master, "ends"):
        command = begin(master, door)
        event(agrees, "TRY_SHUTDOWN")
        with connect(str(master.path("/run/corolistener")), LIMIT_S) as stranger, pytest.raises(RequestRefused, match="voter"):
            stranger.reply_shutdown(False, "never")
        agrees.reply_shutdown(True)
    ends(command, ok=True)
    has_left(master)


@both_doors
def test_force_asks_but_does_not_obey(master: Node, door: str) -> None:
    with voter(master, "backup") as backup:
        command = begin(master, door, "--force")
        assert event(backup, "TRY_SHUTDOWN").forced
        backup.reply_shutdown(False, "busy")
        said = ends(command, ok=True)
    assert door == "cfgtool" or "overruled: backup (pid 0): busy" in said
    has_left(master)


def test_the_commands_timeout_withdraws_the_request(master: Node) -> None:
    master.cli("debug", "daemon", "debug")
    with voter(master, "slow") as slow:
        assert "not done after 3 s" in assert_refused(master, "leave", "--timeout", "3", status=EX_NOT_YET)
        event(slow, "SHUTDOWN_CANCELLED")
    wait_for(lambda: "SHUTDOWN_CANCELLED" in "".join(noted(master, "event-published")), "the debug log has the event")
    assert status(master)["acting"]


def test_sigterm_during_the_vote_ends_only_the_daemon(master: Node) -> None:
    with voter(master, "slow") as slow:
        command = begin(master, "leave")
        event(slow, "TRY_SHUTDOWN")
        master.send("daemon", signal.SIGTERM)
        assert "Traceback" not in ends(command, ok=False)
    assert wait_for(lambda: master.exits("daemon"), "the daemon has ended") == [0]
    assert holds_nothing(master)
    assert master.quorate()


def test_vms_veto_cfgtool_and_never_run_twice_if_it_is_forced(machine_can: None) -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        ends(begin(n3, "cfgtool"), ok=False)
        assert "managed VMs are here (web)" in wait_for(lambda: noted(n3, "shutdown-cancelled"), "the reason is logged")[0]
        n3.harmed = True
        begin(n3, "cfgtool", "--force").communicate(timeout=LIMIT_S)  # the node may be fenced before the command ends
        wait_for(lambda: noted(n3, "vm-suspended", vm="web") or not n3.on, "the VM does not run without corosync")
        made.runs_on("web", n1, n2, n3)  # corosync is started again, usually before the node is fenced


def test_another_tracker_of_corosync_keeps_its_veto(master: Node, probe: Any) -> None:
    other = probe(master).open(Cfg)
    other.trackstart()
    with voter(master, "agrees") as agrees:
        command = begin(master, "leave")
        event(agrees, "TRY_SHUTDOWN")
        agrees.reply_shutdown(True)
        other.until(lambda value: True)
        other.reply_to_shutdown(False)
        assert "another program that uses corosync does not agree" in ends(command, ok=False)
        event(agrees, "SHUTDOWN_CANCELLED")
    wait_for(lambda: master.pid("daemon") is None, "the daemon ends, so that systemd starts it again")
    assert master.pid("corosync") is not None
