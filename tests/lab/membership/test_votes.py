"""The verbs that replace cman_tool, on real corosync: convert, wait, nodes, version, debug, votes, expected, kill."""

import json
import re
import subprocess
from pathlib import Path

from corolistener.client import connect_admin
from lab.cluster import SEED, Cluster, Node, daemon_argv
from lab.conftest import MakeCluster
from lab.machine import LIMIT_S
from lab.stories import (
    CALM,
    FENCING,
    QUICK,
    assert_refused,
    await_settled,
    holds_nothing,
    in_force,
    noted,
    put,
    runtime_versions,
    status,
)
from lab.waiting import wait_for

OLD = Path(__file__).parents[2] / "unit/cli/setup/cluster.conf"


def column(node: Node, field: str) -> str:
    """Return one field of all nodes, without blanks."""
    return "".join(node.cli("nodes", "-F", field, check=False).stdout.split())


def counted(node: Node) -> list[int]:
    """Return the expected votes, the present votes and the quorum, according to corosync itself."""
    text = node.run(["corosync-quorumtool", "-s"], check=False).stdout
    return [int(number) for number in re.findall(r"^(?:Expected votes|Total votes|Quorum): +(\d+)", text, re.MULTILINE)]


def test_a_converted_cluster_starts_and_is_administered(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(corosync=False, settings=FENCING)
    n1, n2, n3 = cluster.nodes
    text = n1.cli("convert", put(n1, OLD.read_bytes()), "--only", "corosync").stdout
    for node in cluster.nodes:
        node.run(["ip", "address", "add", f"10.9.0.{node.nodeid}/24", "dev", "vmbr0"])
        node.corosync_conf = text
    assert "the daemon does not answer" in assert_refused(n1, "wait", "--timeout", "0", status=2)
    quorate = n1.popen(daemon_argv("wait", "-q"), stdout=subprocess.PIPE)
    n1.start_corosync()
    n1.start_daemon()
    assert n1.cli("wait").stdout.endswith("this node is a member of alpha, which has no quorum: 1 of 4 votes\n")
    assert "1 of 4 expected, this node has 1, quorum 3, Activity blocked" in n1.cli("status", "--verbose").stdout
    assert "only a part with quorum may change votes" in assert_refused(n1, "expected", "1")
    assert "permission denied" in assert_refused(n1, "wait", user="nobody")
    assert quorate.poll() is None

    n2.start_corosync()
    wait_for(lambda: column(n1, "type") == "MJX", "a node without a daemon is joining")
    n2.start_daemon()
    assert quorate.communicate(timeout=120)[0].endswith("which has a quorum\n")
    await_settled(cluster, n1, [n1, n2])
    assert "Addresses: 172.31.223.47 10.9.0.2" in n1.cli("nodes", "-a").stdout
    assert "10.9.0.1:6810" in n1.run(["ss", "-uan"]).stdout

    only_a_newer_file_is_distributed(cluster)
    n3.start_corosync(pull=True)
    n3.start_daemon()
    n3.cli("wait", "-q")
    assert re.fullmatch(r"\S+ config 50 protocol \d+\n", n3.cli("version").stdout), "the older file was brought up to date"
    wait_for(lambda: len({node.cli("nodes").stdout for node in cluster.nodes}) == 1, "also a late node prints the same table")
    first, second, third = (each["incarnation"] for each in json.loads(n3.cli("nodes", "--json").stdout))
    assert 0 < first <= second < third
    log_levels_change(n1, n2)


def only_a_newer_file_is_distributed(cluster: Cluster) -> None:
    n1, n2, _ = cluster.nodes
    text, version = n2.corosync_conf, n2.config_version()
    for older in (version, version - 1):
        n2.corosync_conf = text.replace(f"config_version: {version}", f"config_version: {older}")
        assert f"has config_version {older}, and {version} is in force" in assert_refused(n2, "version", "-r")
    n2.corosync_conf = text.replace(f"config_version: {version}", "config_version: 50") + "# edited\n"
    assert "version 50 is in force" in n2.cli("version", "-r").stdout
    assert in_force(cluster, 50, [n1, n2]).endswith(b"# edited\n")


def log_levels_change(loud: Node, quiet: Node) -> None:
    assert not noted(loud, "step")
    assert "[QB    ] IPC credentials" not in loud.output("corosync")
    for room in ("core", "corosync"):
        loud.cli("debug", room, "debug")
    quiet.cli("debug", "core", "error")
    version = loud.config_version() + 1
    loud.cli("node", "edit", "3", "--name", "third")
    wait_for(lambda: "ChangeAsked" in "".join(noted(loud, "step")), "the core's steps are logged")
    wait_for(lambda: loud.quorate() and "[QB    ] IPC credentials" in loud.output("corosync"), "corosync logs more")
    wait_for(
        lambda: f"version={version}" in quiet.cli("events", "--local", "--details", "--code", "config-committed").stdout,
        "the store has all",
    )
    assert not noted(quiet, "config-committed", version=version)


def test_votes_change_without_a_gap_and_stay(make_cluster: MakeCluster) -> None:
    """Four nodes become one. The master never loses its lease, and a node that has missed the changes does nothing."""
    cluster = make_cluster(nodes=4, daemons=True, settings=FENCING, quorum="expected_votes: 5\n", **QUICK)
    n1, n2, n3, n4 = cluster.nodes
    await_settled(cluster, n1)
    n3.cli("expected", "4")
    assert "expected_votes: 4" in n1.corosync_conf
    n3.cli("node", "edit", "3", "--priority", "81")  # ends the probation, or the loss of node 4 would undo that
    n1.run(["corosync-quorumtool", "-e", "5"])
    wait_for(lambda: column(n1, "exp") == "5555", "corosync expects too many votes")
    n1.cli("expected", "4")
    wait_for(lambda: counted(n1) == [4, 4, 3], "that is corrected")
    assert "4 votes are present, so 3 is too low" in assert_refused(n1, "expected", "3")
    assert n2.cli("kill", "n4", "--reason", "its fan is broken").stdout == "n4 is removed from the ring\n"
    assert "its fan is broken" in n4.output("corosync")
    assert json.loads(n2.cli("nodes", "--json").stdout)[3]["leave_reason"] == "lost"
    assert "without n3 there is no quorum" in assert_refused(n2, "kill", "3")

    assert "expected votes: 3" in n2.cli("expected", "3").stdout
    wait_for(lambda: counted(n1) == [3, 3, 2], "corosync expects three votes")
    n4.cut()
    n4.start_corosync(wait=True)
    assert "has no quorum: 1 of 4 votes" in n4.cli("wait").stdout
    n4.stop_corosync()
    n4.heal()
    # The first pull after the link is back may get no answer. On a host, systemd repeats it with each start of corosync.
    wait_for(lambda: n4.cli("config", "pull", check=False) and n4.config_version() == n1.config_version(), "n4 has the file")
    n4.start_corosync()
    await_settled(cluster, n1)
    assert counted(n4) == [3, 3, 2], "a corosync that starts has the change"
    assert "`corolistener votes 1 --node n4` gives it one" in n1.cli("status").stdout
    with connect_admin(str(n4.path("/run/corolistener")), LIMIT_S) as admin:
        admin.set_expected(4)
    wait_for(lambda: counted(n1) == [4, 4, 3], "the vote is back")

    for node in (n4, n3):
        assert f"setting the votes of {node.name} to 0" in node.cli("leave", "--remove").stdout
        wait_for(lambda node=node: noted(n1, "node-dismissed", node=node.nodeid), "the ledger counts it no more")  # type: ignore[misc]
    assert "only the lower id may remove the other" in assert_refused(n2, "kill", "1")
    assert "with two_node, each node has one vote" in assert_refused(n2, "votes", "3", "--node", "1")
    n2.cli("leave", "--remove")
    wait_for(lambda: counted(n1) == [1, 1, 1] and column(n1, "votes") == "1", "one node is the cluster")
    assert status(n1)["acting"]
    assert not noted(n1, "lease-ended") + noted(n1, "quorum-lost") + noted(n1, "config-rollback")


def test_kill_stops_before_it_costs_the_quorum_unless_it_is_forced(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings=FENCING, **QUICK)
    n1, n2, n3 = cluster.nodes
    await_settled(cluster, n1)
    n2.harmed = n3.harmed = True
    assert "without n2 there is no quorum" in assert_refused(n1, "kill", "n3", "n2")
    wait_for(lambda: column(n1, "type") == "MMX", "only the first node is removed")
    assert n1.cli("kill", "n2", "--force").stdout == "n2 is removed from the ring\n"
    wait_for(lambda: holds_nothing(n1) and not n1.quorate(), "the last node has released everything")


def test_expected_during_a_takeover(make_cluster: MakeCluster) -> None:
    """The request waits behind the swap of the priorities, which outdates the file that the request was based on."""
    cluster = make_cluster(daemons=True, settings=FENCING, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)
    hook = n2.path("/etc/corolistener/service")
    gate = '[ "$1" != start ] || for _ in $(seq 600); do [ ! -e /tmp/go ] || break; sleep 0.1; done\n'
    hook.write_text(hook.read_text().replace("\n", f"\n{gate}", 1))
    n4.stop_daemon()
    n4.stop_corosync()
    wait_for(lambda: runtime_versions(n8).keys() == {2, 8} and status(n8)["master"] == 2, "n4 has left")
    with n8.popen(daemon_argv("expected", "2"), stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as asking:
        said = asking.stdout.readline()
        n2.path("/tmp/go").touch()
        said += asking.communicate(timeout=120)[0]
    assert asking.returncode == 0, said
    text = in_force(cluster, n2.config_version(), [n2, n8])
    assert re.findall(rb"prio: (\d+)", text) == [b"100", b"99", b"98"]
    assert b"expected_votes: 2" in text
