"""A cluster from `init` and `join`, in which one node has no replica: the service runs only where the database is."""

import json
from typing import Any

from lab import debian_postgres as debian
from lab.cluster import Node, wait_for
from lab.conftest import MakeCluster
from lab.debian_postgres import LIMIT_S, count, sql, streaming
from lab.install.test_init import ended, founded, fresh, typed
from lab.stories import master_is, noted, status


def by_the_manual(nodes: list[Node]) -> None:
    """Found a cluster, and set the database up on the first and the third node."""
    first, second, third = nodes
    words, token = founded(first)
    for node in (second, third):
        with typed(node, *words, token=token) as running:
            ended(node, running)
    first.cli("node", "edit", str(second.nodeid), "--replication", "off")
    for node in (first, third):
        debian.install(node, running=True)
    sql(first, "create table rows as select 1 n")
    for node in (first, third):
        node.cli("database", "setup", timeout=LIMIT_S)
    streaming(first.cluster, first, 1)
    assert [each["replication"] for each in status(first)["nodes"]] == [True, False, None]


def lose(node: Node, witness: Node) -> None:
    node.power_off()
    wait_for(lambda: noted(witness, "left", node=node.nodeid), "the loss is noticed", LIMIT_S)
    witness.cli("fence", "--confirm", str(node.nodeid), timeout=LIMIT_S)


def incident(node: Node) -> dict[str, Any]:
    return dict(json.loads(node.cli("incident", "last", "--json", check=False).stdout or "{}"))


def test_the_standby_takes_over_and_the_node_without_a_replica_never_serves(make_cluster: MakeCluster) -> None:
    first, second, third = nodes = fresh(make_cluster, 3)
    by_the_manual(nodes)
    lose(first, second)
    master_is(first.cluster, third, limit=LIMIT_S)
    assert debian.primary(third)
    assert count(third) == "1"
    assert not second.service_log()
    wait_for(lambda: incident(second).get("ms"), "the incident is over", LIMIT_S)

    # The last replica is excluded, as if it were lost: the other nodes keep a quorum.
    first.power_on(start=True)
    streaming(first.cluster, third, 1)
    second.cli("node", "edit", str(first.nodeid), "--replication", "off")
    assert "no other node has the database" in second.cli("plan", "--lose", str(third.nodeid), check=False).stdout
    second.cli("node", "edit", str(second.nodeid), "--priority", "90")
    lose(third, second)
    wait_for(lambda: noted(second, "effect-failed", action="take-database", again_ms=2000), "it keeps refusing", LIMIT_S)
    for node in (first, second):
        assert "this node has no replica" in node.cli("status", check=False).stdout
        assert incident(node)["ms"] is None
    assert not second.service_log()
