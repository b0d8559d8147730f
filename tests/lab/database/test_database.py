"""The manager's database moves with the master: real PostgreSQL servers, corosync and daemons, and a client that writes all the
time through the cloud IP. The daemons keep their events in the same database.

Most stories share one cluster. Each begins and ends with three healthy nodes, whichever of them is master."""

import json
import re
from collections.abc import Iterator

import pytest

from lab import postgres
from lab.agents import Power
from lab.cluster import SEED, Cluster, Node, wait_for
from lab.conftest import MakeCluster, raise_cluster
from lab.machine import CHECKOUT
from lab.node import daemon_argv
from lab.postgres import Writer, configure, follow, primaries, sql
from lab.stories import CALM, QUICK, assert_refused, await_settled, master_is, noted, status
from lab.texts import CLOUD_IP

LIMIT_S = 180
SYNCHRONOUS = "any 1 (*)"


@pytest.fixture(scope="module")
def cluster(machine_can: None) -> Iterator[Cluster]:
    store = {"url": f"postgresql+psycopg2://postgres@{CLOUD_IP}/postgres"}
    made = raise_cluster(True, False, settings=postgres.settings(2, 4, 8) | {"store": store}, **QUICK, **SEED)
    try:
        postgres.replicated(made, made.node(4))
        sql(made.node(4), "create table rows (n int primary key)")
        replicate(made, SYNCHRONOUS)
        with Power(made):
            made.start_daemons()
            yield made
    finally:
        made.down()


def replicate(cluster: Cluster, standbys: str) -> None:
    for node in cluster.nodes:
        configure(node, "synchronous_standby_names", standbys)


def healthy(cluster: Cluster, former: Node | None = None) -> list[Node]:
    """Wait until another node than `former` serves, and all follow it. Return the nodes by priority, the master first."""
    wait_for(lambda: any(node.service_running() for node in cluster.nodes if node is not former), "a node serves", LIMIT_S)
    [master] = [node for node in cluster.nodes if node is not former and node.service_running()]
    follow(cluster, master)
    await_settled(cluster, master, cluster.nodes, LIMIT_S)
    return [cluster.node(each["id"]) for each in sorted(status(master)["nodes"], key=lambda each: -each["priority"])]


def stop_sending(primary: Node, *standbys: Node) -> None:
    """Let the primary's senders to these standbys stand still, as on a congested link."""
    for standby in standbys:
        pids = sql(primary, f"select pid from pg_stat_replication where client_addr = '{standby.address}'")
        primary.run(["kill", "-STOP", *pids.split()])


def stored(cluster: Cluster, master: Node) -> None:
    """Wait until the primary has the nodes' events about all moves. Each daemon numbers its events: check order and gaps."""

    def arrived(node: Node) -> bool:
        found = sql(master, f"select count(*) from event where code = 'service-started' and node = {node.nodeid}")
        return int(found) == len(noted(node, "service-started"))

    wait_for(lambda: all(map(arrived, cluster.nodes)), "all events have arrived", LIMIT_S, every=0.5)
    for line in sql(master, "select string_agg(number::text, ' ' order by id) from event group by process").splitlines():
        numbers = list(map(int, line.split()))
        assert numbers[0] <= 1
        assert numbers == list(range(numbers[0], numbers[-1] + 1))


def test_no_confirmed_row_and_no_event_is_lost_in_three_moves(cluster: Cluster) -> None:
    writer = Writer(cluster.add_station())
    with writer.writing():
        for fault in ("cut", "killed while the next master lags", "drained"):
            master, second, _ = healthy(cluster)
            if "lags" in fault:
                stop_sending(master, second)
            writer.goes_on()
            proofs = len(noted(second, "proven", node=master.nodeid))
            {"killed": master.power_off, "cut": master.cut, "drained": master.stop_daemon}[fault.split()[0]]()
            wait_for(second.service_running, f"{second.name} serves after {master.name} was {fault}", LIMIT_S)
            writer.goes_on()
            if fault == "drained":
                await_settled(cluster, second, cluster.others(master), LIMIT_S)
                master.start_daemon()
            else:
                assert len(noted(second, "proven", node=master.nodeid)) > proofs
            if fault == "cut":
                wait_for(lambda master=master: status(master), "its agent has switched the node on again", LIMIT_S)
                master.heal()
            if "lags" in fault:
                assert "has received more" in "".join(noted(second, "hook-ran", verb="promote"))
    master, *_ = healthy(cluster)
    assert set(writer.confirmed[1:]) <= set(map(int, sql(master, "select n from rows").split()))
    stored(cluster, master)


def test_under_asynchronous_replication_the_loss_is_counted_and_shown(cluster: Cluster) -> None:
    master, *others = healthy(cluster)
    replicate(cluster, "")
    stop_sending(master, *others)
    for number in range(1, 8):
        sql(master, f"insert into rows values (-{number})")
    before = len(noted(master, "database-discarded"))
    master.power_off()
    new, *_ = healthy(cluster, master)
    assert sql(new, "select count(*) from rows where n < 0") == "0"
    wait_for(lambda: noted(master, "database-discarded")[before:], "the former master reports its loss", LIMIT_S)
    [count] = re.findall(r"transactions=(\w+)", noted(master, "database-discarded")[-1])
    assert int(count) >= 7, "the daemons' events are transactions too"
    wait_for(
        lambda: f"transactions={count}" in master.cli("events", "--details", "--code", "database-discarded").stdout,
        "it is shown",
    )
    replicate(cluster, SYNCHRONOUS)


def test_the_operator_calls_the_hooks_and_no_password_is_visible(cluster: Cluster) -> None:
    master, second, third = healthy(cluster)
    assert json.loads(master.cli("hooks", "run", "database").stdout)["role"] == "primary"
    assert "only on a slave" in assert_refused(master, "hooks", "run", "database", "rejoin")
    assert "only the daemon" in assert_refused(second, "hooks", "run", "database", "promote")
    shown = second.cli("hooks", "run", "database", "promote", "--dry-run").stdout
    assert set(json.loads(shown.partition("input: ")[2])["replicas"].split()) == {master.address, third.address}
    wait_for(lambda: second.cli("hooks", "run", "database", "follow", check=False).returncode == 0, "the call works")
    for node in cluster.nodes:
        places = f"/proc/[0-9]*/cmdline /proc/[0-9]*/environ {postgres.DIRECTORY}/*.conf {postgres.DIRECTORY}.log"
        seen = node.run(["sh", "-c", f"cat {places} | tr -cd '[:print:]'"]).stdout
        assert "passfile" in seen or node is master
        assert postgres.SECRET not in seen + shown + node.log_text()


def test_a_failed_promotion_is_told_and_retried_and_the_next_node_takes_over(cluster: Cluster) -> None:
    master, second, third = healthy(cluster)
    signal_file = second.path(f"{postgres.DIRECTORY}/promote")
    signal_file.symlink_to("/nowhere/promote")  # PostgreSQL must create this file, and cannot, as on a full disk
    starts = second.service_log()
    master.stop_daemon()
    wait_for(third.service_running, "the third node serves", LIMIT_S)
    failures = [line for line in noted(second, "effect-failed", action="take-database") if "could not create file" in line]
    assert len(failures) > 1
    assert second.service_log() == starts, "no service on a read-only database"
    assert primaries(cluster) == [third.nodeid]
    assert "database promote" in third.cli("why", "master").stdout
    signal_file.unlink(missing_ok=True)
    await_settled(cluster, third, [third], LIMIT_S)
    master.start_daemon()
    wait_for(lambda: status(master).get("master") == third.nodeid, "the first master is back", LIMIT_S)
    second.stop_daemon()  # a new process does not know of the failure
    second.start_daemon()
    healthy(cluster)


def test_the_last_node_has_replication_off_and_does_not_serve_its_old_copy(make_cluster: MakeCluster) -> None:
    """Only one node has a replica. The manager has switched the others off, and their data is still there."""
    cluster = make_cluster(settings=postgres.settings(2, 4, 8), **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    postgres.replicated(cluster, n4)
    with Power(cluster):
        cluster.start_daemons()
        await_settled(cluster, n4)
        for node in (n2, n8, n8):
            words = [str(CHECKOUT / "vmmgr_hooks/node-changed"), "edit", str(node.nodeid), "replication=off"]
            n4.run(words, env={"COROLISTENER_PROGRAM": daemon_argv()[0]})
        assert n4.config_version() == 3, "the repeated call has changed nothing"
        wait_for(
            lambda: "no other node has the database" in n2.cli("plan", "--lose", n4.name, check=False).stdout, "plan warns"
        )
        postgres.hook(n2, "kill")
        sql(n4, "create table newer (n int)")
        n4.stop_daemon()
        wait_for(lambda: "replication: off" in "".join(noted(n2, "effect-failed")), "n2 says why it does not serve", LIMIT_S)
        assert noted(n2, "replication-off-master")
        assert (n2.holds(CLOUD_IP), n2.service_log(), primaries(cluster)) == (True, [], [])
        n4.start_daemon()
        master_is(cluster, n4, limit=LIMIT_S)
        assert sql(n4, "insert into newer values (1) returning n") == "1"


def test_a_standby_is_recovered_without_the_two_other_nodes(cluster: Cluster) -> None:
    """The promotion after `recover --without` outranks all earlier ones, and the named nodes follow it when they return."""
    master, heir, last = healthy(cluster)
    sql(master, "create table before_the_fire as select 1 as n")
    wait_for(lambda: sql(last, "select n from before_the_fire", check=False) == "1", "the survivor has the row")
    for node in (master, heir):
        node.power_off()
    words = "recover", "--without", f"{master.name},{heir.name}", "--yes"
    wait_for(lambda: last.cli(*words, check=False).returncode == 0, "the recovery is in force", LIMIT_S, every=0.5)

    def promoted() -> bool:
        last.cli("database", "promote", "--force", check=False)  # the other standby may have confirmed more commits
        return last.service_running()

    wait_for(promoted, "the survivor serves", LIMIT_S, every=1)
    sql(last, "set synchronous_commit = local; insert into before_the_fire values (2)")
    for node in (master, heir):
        node.power_on(start=True)
    assert healthy(cluster)[0] is last
    assert sql(master, "select sum(n) from before_the_fire") == "3"
