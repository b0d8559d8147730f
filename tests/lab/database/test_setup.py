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
from lab.debian_postgres import DATA, ETC, LIMIT_S, count_rows, kept, sql, streaming
from lab.machine import CHECKOUT
from lab.stories import CALM, assert_refused, await_settled, noted, status

FENCING = {"agent": [agent(1, 2, 3, options={"plug": "{node}", "passwd": PASSWORD}, then="off")], "start_grace_s": 5}
PASSWORDS = "/var/lib/postgresql/corolistener.pgpass"
DAMAGES = {
    f"echo auto >{ETC}/start.conf": "starts with the machine",
    f"rm {PASSWORDS}": "password_file",
    f"sed -i /wal_keep_size/d {ETC}/conf.d/corolistener.conf": "wal_keep_size is '0'",
}
"""Each command undoes a step of `setup`. `check` must then say its words."""


@pytest.fixture
def installed(make_cluster: MakeCluster) -> Iterator[Cluster]:
    """A running cluster, on whose nodes PostgreSQL has just been installed."""
    cluster = make_cluster(settings={"fencing": FENCING}, **CALM)
    for node in cluster.nodes:
        debian.install(node, running=True)
    with Power(cluster):
        cluster.start_daemons()
        await_settled(cluster, cluster.nodes[0], limit=LIMIT_S)
        yield cluster


def set_up(node: Node, *words: str) -> str:
    return node.cli("database", "setup", *words, timeout=LIMIT_S).stdout


def findings(node: Node, *levels: str) -> str:
    said = json.loads(node.cli("check", "--json", check=False).stdout)
    return "\n".join(it["text"] for it in said if it["topic"] == "database" and it["level"] in (levels or ("warning", "error")))


def states(node: Node) -> list[str]:
    database: dict[str, Any] = status(node).get("database") or {"replicas": []}
    return [each["state"] for each in database["replicas"]]


def test_from_the_setup_of_a_server_with_data_to_a_loss_that_the_operator_accepts(installed: Cluster) -> None:
    n1, n2, n3 = installed.nodes
    for node in installed.nodes:
        with node.path("/etc/corolistener/corolistener.toml").open("a") as file:
            file.write('\n[database]\nmax_lag = "1s"\n')
    sql(n1, "create table rows as select 1 n")
    files = f"cat {ETC}/*.conf /etc/corolistener/*.toml; ls {ETC}/conf.d /var/lib/postgresql; head -1 {DATA}/postmaster.pid"
    before = n1.run(["sh", "-c", files]).stdout
    assert "create the role corolistener" in set_up(n1, "--dry-run")
    assert n1.run(["sh", "-c", files]).stdout == before
    said = set_up(n1)
    assert "is the primary; now run `corolistener database setup` on n2, n3" in said
    sql(n3, "create table mine (n int)")
    assert "has tables, but another node has the cluster's database: with --replace" in assert_refused(n3, "database", "setup")
    said += set_up(n2) + set_up(n3, "--replace")
    streaming(installed, n1)
    assert (count_rows(n2), count_rows(n3), len(kept(n2)), len(kept(n3))) == ("1", "1", 1, 1)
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

    n2.run(["sh", "-ec", "; ".join(DAMAGES)])
    sql(n2, "select pg_reload_conf()")
    for words in DAMAGES.values():
        wait_for(lambda words=words: words in findings(n2), f"check says {words}", 30)
    set_up(n2)
    n2.run(["sed", "-i", "/corolistener/d", f"{ETC}/pg_hba.conf"])
    sql(n2, "select pg_reload_conf()")
    wait_for(lambda: "cannot replicate" in findings(n2), "check names the missing access", LIMIT_S)
    set_up(n2)
    wait_for(lambda: not findings(n2), "setup has mended all", LIMIT_S)

    break_replication(n1, n2, n3)
    accept_the_loss(n1, n2, n3)


def break_replication(n1: Node, n2: Node, n3: Node) -> None:
    """Let the primary on n1 commit two rows that no standby gets. Every view must tell that."""
    wait_for(lambda: states(n3) == ["primary", "streaming", "streaming"], "all stream", LIMIT_S)
    assert "no loss to accept" in n2.cli("database", "promote", "--force", check=False).stderr
    debian.allow(n1, "host replication all all reject")
    sql(n1, "select pg_sleep(0.5); select pg_terminate_backend(pid) from pg_stat_replication where state = 'streaming'")
    sql(n1, "insert into rows values (1)")
    for node in (n2, n3):
        wait_for(lambda it=node: noted(n1, "replication-broken", node=it.nodeid, state="not-streaming"), "logged", LIMIT_S)
    wait_for(lambda: "pg_hba.conf rejects" in n3.cli("status").stdout, "the reason is shown", LIMIT_S)
    for words in (["status"], ["why", "master"], ["database", "status"], ["check"]):
        assert re.search(r"n2: standby, not streaming, lag \d", n3.cli(*words, check=False).stdout), words
    assert "new rows exist only on the primary" in findings(n2, "warning")
    version = status(n2)["ledger"]["stored"]
    sql(n1, "insert into rows values (2)")
    wait_for(lambda: status(n2)["ledger"]["stored"] != version, "the ledger knows of the lag", LIMIT_S)


def accept_the_loss(n1: Node, n2: Node, n3: Node) -> None:
    """All lose power, and n1 returns only after a forced promotion. With the settings of `setup`, it needs no copy."""
    for node in (n1, n2, n3):
        node.power_off()
    for node in (n2, n3):
        node.power_on(start=True)
    wait_for(lambda: (status(n3).get("database") or {}).get("overrulable"), "the promotion waits", LIMIT_S)
    shown = n3.cli("database", "promote", check=False)
    assert shown.returncode == 1
    assert "--force" in shown.stderr
    assert re.search("within max_lag of n1; .* lacks at least", shown.stdout)
    assert not any(debian.primary(node) or node.service_running() for node in (n2, n3))
    assert "is the primary" in n3.cli("database", "promote", "--force", timeout=LIMIT_S).stdout

    n1.power_on(start=True)
    wait_for(lambda: noted(n1, "database-kept"), "n1 tells what it keeps", LIMIT_S)
    assert "pg_rewind has removed" in n1.log_text()
    assert debian.discarded(*noted(n1, "database-discarded")) >= 2
    [path] = kept(n1)
    assert path in n1.cli("database", "kept").stdout
    assert path in findings(n1)
    assert "no kept data is named" in assert_refused(n1, "database", "kept", "--remove", "../main")
    n1.cli("database", "kept", "--remove", path.rpartition("/")[2])
    assert kept(n1) == []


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

    with Power(cluster):
        cluster.start_daemons()
        streaming(cluster, n1)
        since = sql(n1, "select pg_postmaster_start_time()")
        upgrade(n1)
        wait_for(lambda: states(n1) == ["primary", "streaming", "streaming"], "the new master sees the old standbys", LIMIT_S)
        assert sql(n1, "select pg_postmaster_start_time()") == since
        upgrade(n3)
        sql(n1, "insert into rows values (1)")
        wait_for(lambda: all(count_rows(node) == "1" for node in cluster.nodes), "all have the row", LIMIT_S)
        n1.power_off()
        streaming(cluster, n2, 1)  # the old release promotes, and the new one follows
        for node in (n2, n3):
            assert count_rows(node) == "1"
            assert status(node)["bad_messages"] == 0
