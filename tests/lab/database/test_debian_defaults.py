"""What PostgreSQL really does, with Debian's layout and settings, and what the hook makes of it. No daemon runs."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from lab import debian_postgres as debian
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.debian_postgres import DATA, ETC, LIMIT_S, configure, count_rows, hook, kept, owner, sql

LATER = 75


def replicate(nodes: list[Node], settings: str = "") -> None:
    """Give the first node the primary, with these settings beyond Debian's, and the other nodes a standby."""
    debian.by_hand(nodes, settings)
    hook(nodes[0], "promote")
    for node in nodes[1:]:
        hook(node, "follow", primary=nodes[0].address)


@pytest.fixture(scope="module")
def cluster(machine_can: None) -> Iterator[Cluster]:
    with Cluster(2) as made:
        replicate(made.nodes, "max_standby_streaming_delay = -1")  # Debian's 30 s, without the race against them
        yield made


@pytest.fixture
def pair(cluster: Cluster) -> tuple[Node, Node]:
    """Return the primary and its standby, with an empty table and no kept data. A test must leave one primary."""
    [primary] = filter(debian.primary, cluster.nodes)
    [standby] = cluster.others(primary)
    sql(primary, "truncate rows")
    hook(standby, "follow", primary=primary.address)
    has(standby, 0)
    for node in cluster.nodes:
        node.run(["rm", "-rf", f"{DATA}.kept"])
    return primary, standby


def has(node: Node, rows: int, table: str = "rows") -> None:
    wait_for(lambda: count_rows(node, table) == str(rows), f"{node.name} has {rows} rows", LIMIT_S, 0.2)


def insert(node: Node, rows: int) -> None:
    """Commit this many rows, one by one."""
    sql(node, f"do $$ begin for n in 1..{rows} loop insert into rows values (n); commit; end loop; end $$")


def succession(me: Node, *others: Node, **more: Any) -> dict[str, Any]:
    return {"node": me.nodeid, "others": [{"node": it.nodeid, "name": it.name, "address": it.address} for it in others], **more}


def started(node: Node) -> str:
    return sql(node, "select pg_postmaster_start_time()")


def diverge(old: Node, new: Node, rows: int) -> None:
    """The primary `old` commits rows that no standby gets, and loses power. `new` is promoted, and `old` boots."""
    old.cut()
    insert(old, rows)
    old.power_off()
    hook(new, "promote")
    old.power_on()
    old.heal()


def rows_kept(node: Node, path: str, table: str = "rows") -> str:
    """Start a server on kept data, as docs/reference/service.md#set-up-the-database says, and count the rows."""
    pg_ctl = f"/usr/lib/postgresql/{debian.VERSION}/bin/pg_ctl -D {path}/data -s"
    options = f"-c config_file={ETC}/postgresql.conf -c data_directory={path}/data -c port=5433 -c primary_conninfo="
    owner(node, f"{pg_ctl} start -l /tmp/kept.log -o '{options} -c external_pid_file=/tmp/kept.pid -c listen_addresses='")
    found = owner(node, f"psql -XAtp 5433 -c 'select count(*) from {table}'")
    owner(node, f"{pg_ctl} stop")
    return found


def test_a_restarted_standby_is_awaited_and_not_believed_before_it_has_read_its_wal(make_cluster: MakeCluster) -> None:
    n1, n2, n3 = nodes = make_cluster(corosync=False).nodes
    replicate(nodes)
    hook(n3, "kill")
    configure(n2, "recovery_min_apply_delay = 1h")  # the replay takes as long as the test wants
    insert(n1, 100)
    written = sql(n1, "select pg_current_wal_lsn()")
    wait_for(lambda: sql(n2, f"select pg_last_wal_receive_lsn() >= '{written}'") == "t", "n2 has received the rows", LIMIT_S)
    n1.power_off()
    hook(n2, "kill")
    starting = succession(n3, n2, waited_ms=60_000)
    starting["others"][0]["state"] = "starting"
    assert "waiting for n2" in hook(n3, "promote", LATER, succession=starting), "also with asynchronous replication"

    for node in (n2, n3):
        configure(node, "synchronous_standby_names = 'any 1 (*)'")
    hook(n2, "demote")
    has(n2, 0)
    assert "waiting for n2" in hook(n3, "promote", LATER, succession=succession(n3, n2))
    configure(n2, "recovery_min_apply_delay = 0")
    has(n2, 100)
    hook(n3, "promote", succession=succession(n3, n2))
    assert count_rows(n3) == "100"


def test_a_dead_branch_with_the_same_timeline_and_more_wal_does_not_win(pair: tuple[Node, Node]) -> None:
    """n2 restarts while its former upstream answers. The WAL of n1 must not overwrite the 500 commits."""
    n1, n2 = pair
    hook(n1, "demote")
    hook(n2, "promote", succession=succession(n2, term=10))
    insert(n2, 500)
    hook(n2, "kill")
    hook(n1, "promote", succession=succession(n1, term=11))
    insert(n1, 3)
    for node, rows in ((n1, 3), (n2, 500)):
        hook(node, "demote")
        has(node, rows)
    assert json.loads(hook(n1, "status", 3))["timeline"] == json.loads(hook(n2, "status", 3))["timeline"]
    assert "has a newer history" in hook(n2, "promote", 1, succession=succession(n2, n1, term=12))
    assert [count_rows(n1), count_rows(n2)] == ["3", "500"]
    assert kept(n2) == [], "a promotion replaces nothing"
    hook(n1, "promote", succession=succession(n1, n2, term=12))
    assert debian.discarded(hook(n2, "follow", primary=n1.address)) >= 500
    has(n2, 3)
    assert rows_kept(n2, *kept(n2)) == "500"


@pytest.mark.parametrize("fault", ["killed", "hangs"])
def test_health_tells_a_primary_that_is_down_and_promote_restarts_it(pair: tuple[Node, Node], fault: str) -> None:
    n1, n2 = pair
    insert(n1, 5)
    assert (hook(n1, "health"), hook(n2, "health", 3)) == ("", "the server is a standby")
    pid = n1.path(f"{DATA}/postmaster.pid").read_text().split()[0]
    if fault == "hangs":
        n1.run(["sh", "-c", f"kill -STOP {pid} $(ps -o pid= --ppid {pid})"])
        assert "no answer within" in hook(n1, "health", 1)
        assert json.loads(hook(n1, "status"))["role"] == "primary", "it may wake up and accept writes"
    else:
        n1.run(["kill", "-KILL", pid])
        wait_for(lambda: n1.run(["test", "-e", f"/proc/{pid}/cwd"], check=False).returncode, "the server has ended")
        assert hook(n1, "health", 3) == "the server is not running"
    hook(n1, "promote", succession=succession(n1, n2, holding=True))
    hook(n1, "health")
    insert(n1, 1)
    hook(n2, "follow", primary=n1.address)
    has(n2, 6)
    assert kept(n2) == []


def test_a_standby_whose_wal_is_gone_gets_a_copy_and_one_that_is_refused_does_not(pair: tuple[Node, Node]) -> None:
    n1, n2 = pair
    hook(n2, "kill")
    for _ in range(2):
        sql(n1, "insert into rows values (1); select pg_switch_wal()")
        sql(n1, "checkpoint")
    rules = n1.path(f"{ETC}/pg_hba.conf").read_text()
    debian.allow(n1, "host replication all all reject")
    assert "pg_hba.conf rejects replication" in hook(n2, "follow", 1, primary=n1.address)
    assert kept(n2) == []
    n1.path(f"{ETC}/pg_hba.conf").write_text(rules)
    sql(n1, "select pg_reload_conf(), pg_sleep(0.2)")
    said = hook(n2, "follow", primary=n1.address)
    assert "raise wal_keep_size" in said
    assert "kept transactions=0" in said
    assert "discarded" not in said
    has(n2, 2)


def test_a_standby_with_a_slot_follows_a_primary_that_lacks_the_slot(pair: tuple[Node, Node]) -> None:
    n1, n2 = pair
    hook(n2, "kill")
    configure(n2, "primary_slot_name = 'of_n2'", name="slot")
    assert "has no slot of_n2" in hook(n2, "follow", primary=n1.address)
    insert(n1, 1)
    has(n2, 1)
    assert kept(n2) == []
    n2.path(f"{ETC}/conf.d/slot.conf").unlink()


def test_a_query_that_holds_the_replay_is_no_divergence_and_delays_no_promotion(pair: tuple[Node, Node]) -> None:
    n1, n2 = pair
    since = started(n2)
    query = ["runuser", "-u", "postgres", "--", "psql", "-c", "select pg_sleep(3600) from (select count(*) from rows) it"]
    n2.popen(query, stderr=subprocess.DEVNULL, cwd="/")
    wait_for(lambda: sql(n2, "select 1 from pg_stat_activity where wait_event = 'PgSleep'"), "the query runs", LIMIT_S)
    sql(n1, "truncate rows; insert into rows values (1)")
    wait_for(lambda: sql(n2, "select 1 from pg_stat_activity where wait_event_type = 'Lock'"), "the replay waits", LIMIT_S)
    assert hook(n2, "follow", primary=n1.address) == ""
    hook(n1, "demote")
    assert "a query held up the replay" in hook(n2, "promote")
    assert (count_rows(n2), started(n2), kept(n2)) == ("1", since, [])


def test_a_setting_that_was_raised_only_on_the_primary_is_named(pair: tuple[Node, Node]) -> None:
    n1, n2 = pair
    configure(n1, "max_connections = 150")
    hook(n1, "demote")
    hook(n1, "promote")
    insert(n1, 1)
    assert "max_connections is 100 here and 150 on the primary" in hook(n2, "follow", 1, primary=n1.address)
    assert json.loads(hook(n2, "status", 3, report="1"))["server"]["state"] == "paused"
    assert "max_connections is 100" in hook(n2, "promote", 1)
    hook(n2, "kill")
    assert "max_connections" in hook(n2, "follow", 1, primary=n1.address)
    configure(n2, "max_connections = 150")
    hook(n2, "kill")
    hook(n2, "follow", primary=n1.address)
    has(n2, 1)
    assert kept(n2) == []


def test_a_copy_and_a_rewind_keep_the_lost_commits_and_leave_tablespace_mount_and_wal_in_place(
    make_cluster: MakeCluster,
) -> None:
    n1, n2 = nodes = make_cluster(corosync=False, nodes=2).nodes
    debian.by_hand(nodes)
    hook(n1, "promote")
    n1.run(["install", "-m", "600", "/dev/null", f"{DATA}/of-root"])
    assert "Permission denied" in hook(n2, "follow", 1, primary=n1.address).splitlines()[-1]
    hook(n2, "promote", 1)
    n1.path(f"{DATA}/of-root").unlink()
    hook(n2, "follow", primary=n1.address)
    assert kept(n2) == []

    for node in nodes:
        owner(node, "mkdir -m 700 /var/lib/postgresql/fast")
    sql(n1, "create tablespace fast location '/var/lib/postgresql/fast'")
    sql(n1, "alter table rows set tablespace fast")
    insert(n1, 1)
    has(n2, 1)
    sql(n2, "alter system set primary_slot_name = 'of_n2'")
    diverge(n1, n2, 4)
    owner(n1, f"mv {DATA}/pg_wal /var/lib/postgresql/wal; ln -s /var/lib/postgresql/wal {DATA}/pg_wal")
    n1.run(["sh", "-c", f"mount --bind {DATA} {DATA}; mkdir -m 700 /var/lib/postgresql/fast/lost+found"])

    hook(n2, "demote")
    debian.control(n1, "start")  # a stale primary, as after Debian's boot
    assert "has missed the last promotion" in hook(n2, "follow", LATER, primary=n1.address)
    assert kept(n2) == []
    configure(n2, "wal_log_hints = on")
    hook(n2, "kill")
    hook(n2, "promote")

    n1.run(["sh", "-c", f"mkdir {DATA}.kept; mount -t tmpfs -o size=8m,uid=postgres small {DATA}.kept"])
    assert "make room" in hook(n1, "follow", 1, primary=n2.address)
    assert count_rows(n1) == "5"
    n1.run(["umount", f"{DATA}.kept"])
    n1.run(["rmdir", f"{DATA}.kept"])
    said = hook(n1, "follow", primary=n2.address)
    assert "a new copy is made" in said
    assert debian.discarded(said) >= 4
    [path] = kept(n1)
    assert f"kept transactions={debian.discarded(said)} path={path}" in said
    assert sql(n1, "select sender_host, slot_name from pg_stat_wal_receiver") == f"{n2.address}|", "not n2's settings"
    links = owner(n1, f"mountpoint {DATA}; readlink {DATA}/pg_wal {DATA}/pg_tblspc/*").splitlines()
    assert links[1:] == ["/var/lib/postgresql/wal", "/var/lib/postgresql/fast"]
    assert rows_kept(n1, path) == "5"
    has(n1, 1)

    n1.run(["rmdir", "/var/lib/postgresql/fast/lost+found"])  # pg_rewind cannot read it on the source
    diverge(n2, n1, 2)
    said = hook(n2, "follow", primary=n1.address)
    assert "pg_rewind has removed" in said
    assert debian.discarded(said) >= 2
    assert owner(n2, f"readlink {DATA}/pg_tblspc/*") == "/var/lib/postgresql/fast"
    assert rows_kept(n2, *kept(n2)) == "3"
    has(n2, 1)


def test_a_server_that_does_not_start_because_of_its_settings_keeps_its_data(pair: tuple[Node, Node]) -> None:
    n1, n2 = pair
    hook(n2, "kill")
    n2.run(["chmod", "600", "/etc/ssl/private/ssl-cert-snakeoil.key"])
    assert "ssl-cert-snakeoil.key" in hook(n2, "follow", 1, primary=n1.address)
    assert (json.loads(hook(n2, "status", 3, report="1"))["server"]["state"], kept(n2)) == ("failed", [])
    n2.run(["chmod", "640", "/etc/ssl/private/ssl-cert-snakeoil.key"])
