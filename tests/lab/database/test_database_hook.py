"""vmmgr_hooks/database with real PostgreSQL servers on three nodes, without corosync and daemons."""

import subprocess
from collections.abc import Iterator

import pytest

from lab import postgres
from lab.cluster import Cluster, Node, wait_for
from lab.postgres import hook, sql, state

LATER = 75


@pytest.fixture(scope="module")
def cluster(machine_can: None) -> Iterator[Cluster]:
    with Cluster() as made:
        postgres.replicated(made, made.nodes[0])
        sql(made.nodes[0], "create table rows (n int)")
        yield made


@pytest.fixture
def nodes(cluster: Cluster) -> list[Node]:
    """Return the three nodes with an empty table, the primary first. A test must leave one primary, and no other database."""
    [nodeid] = postgres.primaries(cluster)
    primary = cluster.node(nodeid)
    sql(primary, "truncate rows")
    for node in cluster.others(primary):
        hook(node, "follow", primary=primary.address)
    wait_for(lambda: all(count(node) == "0" for node in cluster.nodes), "every server has the empty table")
    return [primary, *cluster.others(primary)]


def count(node: Node) -> str:
    return sql(node, "select count(*) from rows", check=False)


def test_without_its_facts_it_says_so_in_one_line() -> None:
    done = subprocess.run([postgres.HOOK, "status"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "the data directory is not set" in done.stderr


def test_the_primary_moves_in_order_and_loses_nothing(nodes: list[Node]) -> None:
    """The former primary is stopped in order, so that the standbys get everything, and follows the new one without a copy."""
    n1, n2, n3 = nodes
    assert [state(node)["role"] for node in nodes] == ["primary", "standby", "standby"]
    sql(n1, "insert into rows select generate_series(1, 50000)")
    hook(n1, "demote")
    hook(n2, "promote", replicas=f"{n1.address} {n3.address}")
    for node in (n1, n3):
        hook(node, "follow", primary=n2.address)
    assert [state(node)["role"] for node in nodes] == ["standby", "primary", "standby"]
    sql(n2, "insert into rows values (0)")
    for node in nodes:
        wait_for(lambda node=node: count(node) == "50001", f"{node.name} has all rows")


def test_a_returned_primary_with_changes_of_its_own_is_rewound(nodes: list[Node]) -> None:
    n1, n2, n3 = nodes
    timeline = state(n1)["timeline"]
    n1.cut()
    hook(n2, "promote", replicas=n3.address)
    sql(n1, "insert into rows values (-1)")
    sql(n2, "insert into rows values (1), (2)")
    n1.heal()
    unused = [f"{postgres.DIRECTORY}/pg_wal/{timeline:08X}000000000000{number:04X}" for number in range(256, 456)]
    n1.run(postgres.as_owner("truncate", "-s", "1M", *unused))  # as PostgreSQL prepares them; pg_waldump must not read one
    system = state(n1)["system"]
    _, said = hook(n1, "follow", primary=n2.address)
    assert "pg_rewind has removed" in said
    assert "discarded transactions=1 bytes=" in said
    wait_for(lambda: sql(n1, "select sum(n) from rows", check=False) == "3", "n1 has the rows of n2, and not its own")
    expected = {"role": "standby", "system": system, "timeline": timeline + 1, "streams": True}
    assert expected.items() <= state(n1).items()


def test_a_returned_primary_whose_wal_is_gone_gets_a_new_copy(nodes: list[Node]) -> None:
    n1, n2, n3 = nodes
    n1.power_off()
    assert hook(n3, "follow", check=False, primary=n1.address) == (LATER, f"the server at {n1.address} does not answer")
    hook(n2, "promote", replicas=n3.address)
    sql(n2, "insert into rows select generate_series(1, 1000)")
    n1.power_on()
    n1.run(["sh", "-c", f"rm {postgres.DIRECTORY}/pg_wal/0*"])  # without its own WAL, pg_rewind is impossible
    assert "a new copy is made" in hook(n1, "rejoin", primary=n2.address)[1]
    wait_for(lambda: count(n1) == "1000", "n1 has all rows")


def test_no_server_follows_a_standby_or_is_promoted_beside_a_primary(nodes: list[Node]) -> None:
    n1, n2, n3 = nodes
    assert hook(n3, "follow", check=False, primary=n2.address) == (LATER, f"the server at {n2.address} is not a primary yet")
    assert hook(n3, "promote", check=False, replicas=n1.address) == (LATER, f"the server at {n1.address} is still a primary")


def test_an_unfinished_rewind_is_never_promoted(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    hook(n2, "kill")
    assert state(n2)["role"] == "stopped"
    n2.path(f"{postgres.DIRECTORY}.rewinding").touch()  # as if the hook had been ended during pg_rewind
    assert "pg_rewind has not finished" in hook(n2, "promote", check=False)[1]
    assert "a new copy is made" in hook(n2, "follow", primary=n1.address)[1]
    assert state(n2)["streams"]


def test_after_a_loss_of_power_another_process_with_the_servers_pid_is_left_alone(nodes: list[Node]) -> None:
    n1 = nodes[0]
    n1.power_off()
    n1.power_on()
    file = f"{postgres.DIRECTORY}/postmaster.pid"
    before = n1.path(file).read_text()
    other = n1.popen(["sh", "-c", f'sed -i "1s/.*/$$/" {file} && exec sleep 600'])
    wait_for(lambda: n1.path(file).read_text() not in ("", before), "the file names the other process")
    assert state(n1)["role"] == "stopped"
    hook(n1, "kill")
    assert other.poll() is None
    hook(n1, "demote")
    assert state(n1)["role"] == "standby"
    assert other.poll() is None
    hook(n1, "promote")


def test_two_timelines_with_one_number_are_told_apart(nodes: list[Node]) -> None:
    """n3 was promoted, and lost before any other server heard of it. So n2 gives its own timeline the same number."""
    n1, n2, n3 = nodes
    hook(n1, "demote")
    hook(n3, "promote")
    sql(n3, "insert into rows values (-1)")
    timeline = state(n3)["timeline"]
    hook(n3, "kill")
    hook(n2, "promote")
    assert state(n2)["timeline"] == timeline
    sql(n2, "insert into rows select generate_series(1, 1000)")
    hook(n3, "follow", primary=n2.address)
    wait_for(lambda: sql(n3, "select min(n), count(*) from rows", check=False) == "1|1000", "n3 has only the rows of n2")


def test_a_healthy_standby_of_a_busy_primary_is_left_alone(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    loop = "do $$ begin for i in 1..100000 loop insert into rows values (i); commit; perform pg_sleep(0.002); end loop; end $$"
    client = n1.popen(["psql", "-h", "/tmp", "-U", "postgres", "-c", loop], stderr=subprocess.DEVNULL)
    wait_for(lambda: int(count(n2) or 0) > 0, "rows arrive")
    started = sql(n2, "select pg_postmaster_start_time()")
    assert hook(n2, "follow", primary=n1.address) == (0, "")
    assert sql(n2, "select pg_postmaster_start_time()") == started
    sql(n1, "select pg_terminate_backend(pid) from pg_stat_activity where query like 'do %'")
    client.wait(30)


def test_another_database_is_never_overwritten_and_never_promoted(nodes: list[Node]) -> None:
    n1, n2, n3 = nodes
    hook(n2, "kill")
    n2.run(["mv", postgres.DIRECTORY, "/var/lib/postgresql/x"])
    postgres.found(n2)
    code, said = hook(n2, "promote", check=False)
    assert code == 1
    assert "not the cluster's" in said, "the node remembers the cluster's database"
    n2.run(["rm", f"{postgres.DIRECTORY}.system"])
    code, said = hook(n2, "promote", check=False, replicas=n3.address)
    assert code == 1
    assert "not the cluster's" in said, "another member has the cluster's database"
    hook(n2, "promote")
    sql(n2, "create table precious (n int)")
    code, said = hook(n2, "follow", check=False, primary=n1.address)
    assert code == 1
    assert "corolistener database rejoin" in said
    assert sql(n2, "select count(*) from precious") == "0"

    hook(n2, "kill")
    n2.run(["sh", "-ec", f"rm -rf {postgres.DIRECTORY}*; mv /var/lib/postgresql/x {postgres.DIRECTORY}"])
