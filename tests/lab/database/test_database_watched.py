"""The primary fails on a living master. Real PostgreSQL servers, and a client that writes through the cloud IP."""

from lab import postgres
from lab.agents import Power
from lab.cluster import Node, wait_for
from lab.conftest import MakeCluster
from lab.membership.test_watched import duty
from lab.postgres import Writer, follow, primaries, sql
from lab.stories import CALM, noted


def signal_primary(node: Node, name: str) -> None:
    """Send a signal to all processes of the server, and wait until the daemon has noticed the failure."""
    wait_for(lambda: duty(node, "database").get("state") == "ok", "the primary is known to work", 120)
    before = len(noted(node, "duty-failed", duty="database"))
    pid = node.path(f"{postgres.DIRECTORY}/postmaster.pid").read_text().split()[0]
    node.run(["sh", "-c", f"kill -{name} {pid} $(ps -o pid= --ppid {pid})"], check=False)
    wait_for(lambda: len(noted(node, "duty-failed", duty="database")) > before, "the failure is noticed")


def test_a_killed_or_hung_primary_is_restarted_and_then_moves(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(settings=postgres.settings(1, 2, 3), **CALM)
    n1, n2, _ = cluster.nodes
    postgres.replicated(cluster, n1)
    sql(n1, "create table rows (n int primary key)")
    writer = Writer(cluster.add_station())
    with Power(cluster):
        cluster.start_daemons()
        with writer.writing():
            for name, primary in (("KILL", n1), ("STOP", n1), ("KILL", n2)):
                follow(cluster, n1)
                signal_primary(n1, name)
                wait_for(lambda primary=primary: primaries(cluster) == [primary.nodeid], "there is a primary", 120)
                writer.goes_on()
    assert noted(n1, "handed-over", duty="database", to=2)
    assert len(noted(n1, "service-started")) == 1, "a repair of the database leaves the service alone"
