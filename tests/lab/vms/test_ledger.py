"""The ledger on real disks: changes and panics that a majority has stored survive crashes and power losses."""

import contextlib
import os
import sqlite3
from collections.abc import Sequence

import pytest

from lab.cluster import SEED, Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import FENCING, QUICK, assert_refused, await_settled, everything, noted, status

FILE = "/var/lib/corolistener/ledger.sqlite"
REASON = "the rack smells of smoke"
Version = tuple[int, ...]


@pytest.fixture
def cluster(make_cluster: MakeCluster) -> Cluster:
    """Three settled nodes with a committed ledger."""
    made = make_cluster(settings=FENCING, corosync=False, **QUICK, **SEED)
    for node in made.nodes:
        node.start_all()
    await_settled(made, made.node(4))
    return made


def agreed(nodes: Sequence[Node], least: Version = (0, 0, 0)) -> Version:
    """Wait until all have the same committed ledger on their disks, not older than `least`. Return its version."""

    def so() -> Version | None:
        seen = [status(node).get("ledger") for node in nodes]
        whole = all(each and each["open"] and each["committed"] and each["stored"] == each["version"] for each in seen)
        found = {each["version"] for each in seen if each}
        version = tuple(map(int, found.pop().split("."))) if whole and len(found) == 1 else ()
        return version if version >= least else None

    names = ", ".join(node.name for node in nodes)
    return wait_for(so, f"{names} have the same stable ledger, at least {least}", every=0.1)


def in_panic(nodes: Sequence[Node], reason: str | None) -> None:
    """Wait until every node reports a panic for this reason; `reason` None: until every node reports no panic."""

    def so() -> bool:
        told = [status(node) for node in nodes]
        return all(each and (each["panic"] or {}).get("reason") == reason for each in told)

    wait_for(so, f"panic on all nodes: {reason}", every=0.1)


def lose_power(cluster: Cluster) -> None:
    """Power off all nodes at once, then power them on in another order."""
    for node in cluster.nodes:
        node.power_down()
    for node in cluster.nodes:
        cluster.unplug(node)
    cluster.power_on(cluster.nodes[::-1])
    for node in cluster.nodes[::-1]:
        node.start_all()


def set_schema(node: Node, schema: int) -> None:
    with contextlib.closing(sqlite3.connect(node.path(FILE))) as db:
        db.execute(f"PRAGMA user_version = {schema}")


def assert_newer_schema_is_refused(node: Node) -> None:
    """If the daemon started with an empty ledger, an update of one node after the other would erase the ledger everywhere."""
    set_schema(node, 2)
    node.start_daemon()
    wait_for(lambda: node.exits("daemon")[-1:] == [os.EX_CONFIG], "the daemon ends, and systemd would not restart it")
    assert FILE in noted(node, "ended")[-1]
    assert not node.path(f"{FILE}.damaged-1").exists()
    node.stop("daemon")


def test_a_panic_outlives_a_killed_daemon_a_loss_of_all_power_and_a_damaged_file(cluster: Cluster) -> None:
    n2, _, n8 = cluster.nodes
    version = agreed(cluster.nodes)
    assert {node.path(FILE).stat().st_mode & 0o777 for node in cluster.nodes} == {0o600}
    assert "there is no panic" in assert_refused(n2, "recover")
    assert "permission denied" in assert_refused(n2, "panic", "--reason", "mischief", user="nobody")
    n8.cli("panic", "--reason", REASON)
    in_panic(cluster.nodes, REASON)
    assert REASON in n2.cli("-l").stderr

    n8.kill_daemon()
    wait_for(lambda: len(noted(n8, "started")) == 2, "the daemon is there again")
    version = agreed(cluster.nodes, version)
    lose_power(cluster)
    assert agreed(cluster.nodes, version) > version, "a new view opens a higher term"
    in_panic(cluster.nodes, REASON)
    wait_for(lambda: any(map(everything, cluster.nodes)), "a panic does not prevent a master")
    assert not any(noted(node, "ledger-damaged") or noted(node, "ledger-not-stored") for node in cluster.nodes)

    n8.stop("daemon")
    assert_newer_schema_is_refused(n8)
    n8.path(FILE).write_bytes(b"not what it was" * 1000)
    n8.start_daemon(supervised=True)
    agreed(cluster.nodes, version)
    in_panic(cluster.nodes, REASON)
    assert noted(n8, "ledger-damaged", path=f"{FILE}.damaged-1")

    n2.cli("recover")
    in_panic(cluster.nodes, None)
