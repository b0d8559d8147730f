"""Plays the database's sections of docs/reference/service.md on three nodes with Debian's PostgreSQL."""

from pathlib import Path

from lab import debian_postgres as debian
from lab import manual
from lab.agents import Power
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.database.test_setup import FENCING
from lab.debian_postgres import ETC, LIMIT_S, count_rows, sql, streaming
from lab.stories import CALM, await_settled, status
from lab.typist import Typist


def set_up(typist: Typist, cluster: Cluster) -> None:
    n1, *others = cluster.nodes
    sql(n1, "create table rows as select 1 n")
    _, first, other = manual.steps("service", "Set up the database")
    typist.type(first)
    typist.type(other)
    typist.type(other.command, on=others[1])
    streaming(cluster, n1)
    typist.repeat(*manual.steps("service", "Watch the database"))


def read_and_remove_kept_data(typist: Typist, node: Node) -> None:
    listing, *start, remove = manual.steps("service", "Replaced data")
    name = Path(debian.kept(node)[-1]).name
    example = remove.command.split()[-1]
    typist.words[example] = name
    typist.type(listing)
    script = "\n".join(step.command for step in start).replace(example, name)
    query = "psql -At -p 5433 -c 'select count(*) from rows'"
    stop = f"/usr/lib/postgresql/{debian.VERSION}/bin/pg_ctl stop -s -D $kept"
    assert debian.owner(node, f"{script} >/dev/null 2>&1; {query}; {stop}") == "1"
    typist.type(remove)


def go_on_with_one_server(typist: Typist, cluster: Cluster) -> None:
    n1, n2, n3 = cluster.nodes
    n3.path(f"{ETC}/conf.d/broken.conf").write_text("no_such_setting = 1\n")
    debian.control(n3, "stop")
    n1.power_off()
    wait_for(lambda: (status(n2).get("database") or {}).get("overrulable"), "the promotion waits", LIMIT_S)
    ask, force = manual.steps("service", "Which server is promoted")
    typist.repeat(ask, code=1)
    typist.type(force)
    typist.play("service", "What can be lost")
    sql(n2, "insert into rows values (2)")
    assert count_rows(n2) == "2"


def test_the_page(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(settings={"fencing": FENCING}, **CALM)
    n1, _, n3 = cluster.nodes
    for node in cluster.nodes:
        debian.install(node, running=True)
    with Power(cluster), Typist(cluster.nodes) as typist:
        cluster.start_daemons()
        await_settled(cluster, n1, limit=LIMIT_S)
        set_up(typist, cluster)
        typist.play("service", "Copy a standby anew")
        streaming(cluster, n1)
        read_and_remove_kept_data(typist, n3)
        typist.repeat(*manual.steps("service", "Watch the database"))
        go_on_with_one_server(typist, cluster)
