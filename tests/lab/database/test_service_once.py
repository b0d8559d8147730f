"""The service runs on one node, whatever happens to the former master's daemon: safety rule 4."""

from lab import beats
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import FENCING, PATIENT, QUICK, await_settled, holds_nothing, noted


def serving(make_cluster: MakeCluster, old_kernel: bool = False, **fencing: int) -> Cluster:
    """Return a cluster of three nodes whose first node runs the service."""
    cluster = make_cluster(nodes=3, settings={"fencing": FENCING["fencing"] | fencing}, old_kernel=old_kernel, **QUICK)
    beats.install(cluster.nodes)
    cluster.start_daemons()
    await_settled(cluster, cluster.nodes[0])
    return cluster


def deadline_ms(node: Node) -> int:
    return int(node.path("/run/corolistener/deadline").read_text().split()[1])


def test_the_master_is_cut_off_and_its_daemon_hangs(make_cluster: MakeCluster) -> None:
    cluster = serving(make_cluster, old_kernel=True)
    n1, n2, n3 = cluster.nodes
    n1.pause_daemon()
    n1.cut()
    wait_for(lambda: holds_nothing(n1), "the keeper has released everything")
    await_settled(cluster, n2, [n2, n3])
    n1.heal()
    n1.resume_daemon()
    wait_for(lambda: noted(n1, "keeper-acted"), "the daemon learns what its keeper did")
    assert beats.one_after_the_other(cluster.nodes)[:2] == [1, 2]


def test_no_running_daemon_remembers_the_master(make_cluster: MakeCluster) -> None:
    cluster = serving(make_cluster)
    n1, n2, n3 = cluster.nodes
    for node in cluster.nodes:
        node.kill_daemon()
    for node in (n2, n3):
        wait_for(lambda node=node: node.pid("daemon") is None, "the daemon is gone")
        node.start_daemon()
    wait_for(lambda: holds_nothing(n1), "the keeper has released everything")
    await_settled(cluster, n2, [n2, n3])
    assert beats.one_after_the_other(cluster.nodes) == [1, 2]
    wait_for(lambda: not any("keeper" in " ".join(each.argv) for each in n1.processes()), "the keeper is no longer needed")


def test_a_planned_restart_may_outlast_the_lease(make_cluster: MakeCluster) -> None:
    """The other nodes agree to wait for restart_ms, so the keeper waits too."""
    cluster = serving(make_cluster, **PATIENT)
    n1 = cluster.nodes[0]
    usual = deadline_ms(n1)
    n1.cli("prepare-restart")
    n1.stop_daemon()
    prolonged = deadline_ms(n1)
    assert prolonged > usual + PATIENT["restart_ms"] // 2
    pulse = n1.path("/run/corolistener/keeper.spawned")
    wait_for(lambda: int(pulse.read_text().split()[1]) > prolonged - PATIENT["restart_ms"] + 1000, "lease and grace are over")
    n1.start_daemon()
    wait_for(lambda: deadline_ms(n1) < prolonged, "the next daemon has the usual deadline")
    await_settled(cluster, n1)
    assert [run.node for run in beats.executions(cluster.nodes)] == [1]
