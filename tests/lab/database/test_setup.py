"""`corolistener database setup` on Debian's PostgreSQL, and what the operator sees and can do afterwards."""

import json
import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from released.trees import last_release, tree

from lab import debian_postgres as debian
from lab.agents import PASSWORD, Power, agent
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.debian_postgres import DATA, ETC, LIMIT_S, count, kept, sql, streaming
from lab.machine import CHECKOUT
from lab.stories import CALM, noted, refused, settled, status

FENCING = {"agent": [agent(1, 2, 3, options={"plug": "{node}", "passwd": PASSWORD}, then="off")], "start_grace_s": 5}
PASSWORDS = "/var/lib/postgresql/corolistener.pgpass"


@pytest.fixture
def installed(make_cluster: MakeCluster) -> Iterator[Cluster]:
    """A running cluster, on whose nodes PostgreSQL has just been installed."""
    cluster = make_cluster(settings={"fencing": FENCING}, **CALM)
    for node in cluster.nodes:
        debian.install(node, running=True)
    with Power(cluster):
        cluster.start_daemons()
        settled(cluster, cluster.nodes[0], limit=LIMIT_S)
        yield cluster


def set_up(node: Node, *words: str) -> str:
    return node.cli("database", "setup", *words, timeout=LIMIT_S).stdout


def findings(node: Node, *levels: str) -> str:
    said = json.loads(node.cli("check", "--json", check=False).stdout)
    return "\n".join(it["text"] for it in said if it["topic"] == "database" and it["level"] in (levels or ("warning", "error")))


def states(node: Node) -> list[str]:
    database: dict[str, Any] = status(node).get("database") or {"replicas": []}
    return [each["state"] for each in database["replicas"]]


def test_a_server_with_data_is_set_up_and_check_verifies_each_step(installed: Cluster) -> None:
    n1, n2, n3 = installed.nodes
    sql(n1, "create table rows as select 1 n")
    files = f"cat {ETC}/*.conf /etc/corolistener/*.toml; ls {ETC}/conf.d /var/lib/postgresql; head -1 {DATA}/postmaster.pid"
    before = n1.run(["sh", "-c", files]).stdout
    assert "create the role corolistener" in set_up(n1, "--dry-run")
    assert n1.run(["sh", "-c", files]).stdout == before
    said = set_up(n1)
    assert "is the primary; now run `corolistener database setup` on n2, n3" in said
    sql(n3, "create table mine (n int)")
    assert "has tables, but another node has the cluster's database: with --replace" in refused(n3, "database", "setup")
    said += set_up(n2) + set_up(n3, "--replace")
    streaming(installed, n1)
    assert (count(n2), count(n3), len(kept(n2)), len(kept(n3))) == ("1", "1", 1, 1)
    n3.cli("database", "kept", "--remove", kept(n3)[0].rpartition("/")[2])  # `check` warns of kept data that has tables
    assert set_up(n2).startswith("this node is set up")
    for node in installed.nodes:
        wait_for(
            lambda node=node: not findings(node) and "can replicate and rewind" in findings(node, "ok"), "all is well", LIMIT_S
        )
    secret = n1.path(PASSWORDS).read_text().strip().rpartition(":")[2]
    for node in installed.nodes:
        places = f"/proc/[0-9]*/cmdline /proc/[0-9]*/environ {DATA}/*.conf {DATA}.log /var/log/postgresql/* {ETC}/*.conf"
        assert secret not in node.run(["sh", "-c", f"cat {places} | tr -cd '[:print:]'"]).stdout + said + node.log_text()

    for undo, finding in (
        (f"echo auto >{ETC}/start.conf", "starts with the machine"),
        (f"rm {PASSWORDS}", "password_file"),
        (f"sed -i /corolistener/d {ETC}/pg_hba.conf", "cannot replicate"),
        (f"sed -i /wal_keep_size/d {ETC}/conf.d/corolistener.conf", "wal_keep_size is '0'"),
    ):
        n2.run(["sh", "-c", undo])
        sql(n2, "select pg_reload_conf()")
        wait_for(lambda finding=finding: finding in findings(n2), f"check says {finding}", LIMIT_S)
        set_up(n2)
        wait_for(lambda: not findings(n2), "setup has mended it", LIMIT_S)

    # With these settings, neither a short absence nor a failover needs a copy.
    n3.power_off()
    for _ in range(2):
        sql(n1, "insert into rows values (1); select pg_switch_wal()")
        sql(n1, "checkpoint")
    n3.power_on(start=True)
    streaming(installed, n1)
    n1.cut()
    sql(n1, "insert into rows values (-1)")
    n1.power_off()
    streaming(installed, n2, 1)
    n1.power_on()
    n1.heal()
    n1.start_all()
    streaming(installed, n2)
    wait_for(lambda: noted(n1, "database-kept"), "n1 tells what it keeps", LIMIT_S)
    assert "pg_rewind has removed" in n1.log_text()
    assert debian.discarded(*noted(n1, "database-discarded")) >= 1
    assert n3.log_text().count("a new copy is made") == 1
    [path] = kept(n1)
    assert path in n1.cli("database", "kept").stdout
    assert path in findings(n1)
    assert "no kept data is named" in refused(n1, "database", "kept", "--remove", "../main")
    n1.cli("database", "kept", "--remove", path.rpartition("/")[2])
    assert kept(n1) == []


def test_from_a_fresh_installation_to_a_loss_that_the_operator_accepts(installed: Cluster) -> None:
    n1, n2, n3 = installed.nodes
    for node in (n2, n1, n3):  # the master is not the first, so it must give way
        with node.path("/etc/corolistener/corolistener.toml").open("a") as file:
            file.write('\n[database]\nmax_lag = "1s"\n')
        set_up(node)
    streaming(installed, n2)
    sql(n2, "create table rows (n int)")
    wait_for(lambda: states(n3) == ["streaming", "primary", "streaming"], "all stream", LIMIT_S)
    assert "no loss to accept" in n1.cli("database", "promote", "--force", check=False).stderr

    debian.allow(n2, "host replication all all reject")
    sql(n2, "select pg_sleep(0.5); select pg_terminate_backend(pid) from pg_stat_replication where state = 'streaming'")
    sql(n2, "insert into rows values (1)")
    wait_for(
        lambda: len({re.search(r"node=\d", it)[0] for it in noted(n2, "replication-broken", state="not-streaming")}) == 2,
        "logged",
        LIMIT_S,
    )
    wait_for(lambda: "pg_hba.conf rejects" in n3.cli("status").stdout, "the reason is shown", LIMIT_S)
    for words in (["status"], ["why", "master"], ["database", "status"], ["check"]):
        assert re.search(r"n1: standby, not streaming, lag \d", n3.cli(*words, check=False).stdout), words
    assert "new rows exist only on the primary" in findings(n1, "warning")
    sql(n2, "insert into rows values (2)")
    version = status(n1)["ledger"]["stored"]
    wait_for(lambda: status(n1)["ledger"]["stored"] != version, "the ledger knows of the lag", LIMIT_S)

    for node in installed.nodes:
        node.power_off()
    for node in (n1, n3):
        node.power_on(start=True)
    wait_for(lambda: (status(n3).get("database") or {}).get("overrulable"), "the promotion waits", LIMIT_S)
    shown = n3.cli("database", "promote", check=False)
    assert (shown.returncode, "--force" in shown.stderr) == (1, True)
    assert re.search("within max_lag of n2; .* lacks at least", shown.stdout)
    assert not any(debian.primary(node) or node.service_running() for node in (n1, n3))
    assert "is the primary" in n3.cli("database", "promote", "--force", timeout=LIMIT_S).stdout
    n2.power_on(start=True)
    [line] = wait_for(lambda: noted(n2, "database-discarded"), "n2 counts its commits", LIMIT_S)
    assert debian.discarded(line) >= 2


def test_a_cluster_of_the_last_release_is_upgraded_node_by_node(make_cluster: MakeCluster) -> None:
    if (release := tree(last_release())) is None:
        pytest.skip("this checkout lacks the release")
    subprocess.run(["chmod", "-R", "go-w", str(release / "vmmgr_hooks")], check=True)  # git's archives are group-writable
    if not (release / ".venv").exists():
        (release / ".venv").symlink_to(CHECKOUT / ".venv")  # the release's hook looks for psycopg2 there
    cluster = make_cluster(settings={"fencing": FENCING, "database": debian.DATABASE}, **CALM)
    n1, n2, n3 = cluster.nodes
    debian.by_hand(cluster.nodes, "ssl = off\nwal_log_hints = on\nwal_keep_size = 1GB")
    for node in cluster.nodes:
        node.release = release

    def upgrade(node: Node) -> None:
        node.cli("prepare-restart")
        node.stop_daemon()
        node.release = None
        node.start_daemon()
        wait_for(lambda: (status(node).get("database") or {}).get("replicas"), f"{node.name} is back", LIMIT_S)

    def fail_over(old: Node, new: Node, rows: int) -> None:
        sql(old, "insert into rows values (1)")
        wait_for(lambda: all(count(node) == str(rows) for node in cluster.nodes), "all have the row", LIMIT_S)
        old.power_off()
        streaming(cluster, new, 1)
        old.power_on(start=True)
        streaming(cluster, new)
        settled(cluster, new, limit=LIMIT_S)

    with Power(cluster):
        cluster.start_daemons()
        streaming(cluster, n1)
        upgrade(n2)
        fail_over(n1, n2, 1)  # to this release
        wait_for(lambda: states(n2) == ["streaming", "primary", "streaming"], "the new master sees the old standbys", LIMIT_S)
        fail_over(n2, n1, 2)  # and back to the old one
        since = sql(n1, "select pg_postmaster_start_time()")
        upgrade(n1)
        upgrade(n3)
        assert sql(n1, "select pg_postmaster_start_time()") == since
        fail_over(n1, n2, 3)
        assert [(count(node), status(node)["bad_messages"]) for node in cluster.nodes] == [("3", 0)] * 3
