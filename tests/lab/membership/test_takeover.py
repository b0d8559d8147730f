"""Takeover on real nodes: which node is master when nodes, links and quorum come and go."""

from lab import beats
from lab.cluster import SEED, Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    FENCING,
    PATIENT,
    QUICK,
    await_settled,
    holds_nothing,
    master_is,
    masters_in_log,
    noted,
    status,
)


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    return make_cluster(**{"settings": FENCING, **QUICK, **options})


def test_the_masters_node_dies(make_cluster: MakeCluster) -> None:
    """The next node takes over, takes the highest priority, and stays master when the old one returns."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)
    n4.power_off()
    await_settled(cluster, n2, [n2, n8])
    ranks = {node["id"]: node["priority"] for node in status(n2)["nodes"]}
    assert ranks == {2: 100, 4: 99, 8: 98}
    assert n2.config_version() == 2
    assert "ihttpd" in n2.corosync_conf
    n4.power_on(start=True)
    await_settled(cluster, n2)
    assert masters_in_log(n8)[-2:] == [4, 2]
    assert not n4.lock_files()


def killed(node: Node) -> None:
    pid = node.pid("daemon")
    node.kill_daemon()
    wait_for(lambda: node.pid("daemon") not in (None, pid), "the supervisor starts the daemon again")


def test_kill_9_of_the_masters_daemon_changes_nothing_and_sigterm_hands_over(make_cluster: MakeCluster) -> None:
    """After SIGKILL the next process adopts everything. After SIGTERM the service stops first, and no node waits."""
    cluster = up(make_cluster, settings={"fencing": FENCING["fencing"] | PATIENT}, **CALM, **SEED)
    cluster.start_daemons(supervised=True)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)
    started = n4.service_log()
    masters = masters_in_log(n8)
    witness = cluster.witness(n4)
    for _ in range(2):
        killed(n4)
        await_settled(cluster, n4)
    witness.stop()
    assert not [fact for fact in witness.facts() if fact.get("what") == "deleted"], "the address left"
    assert n4.service_log() == started
    assert masters_in_log(n8) == masters
    assert len(noted(n4, "adopted")) == 2

    waits = noted(n2, "service-waits")
    n4.stop_daemon()
    await_settled(cluster, n2, [n2, n8])
    assert holds_nothing(n4)
    assert noted(n2, "farewell", node=4)
    assert noted(n2, "service-waits") == waits, "a farewell is proof enough"
    assert noted(n4, "service-stopped")[-1].split()[0] <= noted(n4, "address-dropped")[-1].split()[0]


def test_the_masters_daemon_dies_for_good(make_cluster: MakeCluster) -> None:
    """After restart_ms its node counts as lost. Its keeper releases everything, and tells the others."""
    cluster = up(make_cluster, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    await_settled(cluster, n4)
    n4.kill_daemon()
    wait_for(lambda: noted(n2, "absent", node=4), "n4 is declared absent after restart_ms")
    wait_for(lambda: n2.holds("172.31.223.100"), "n2 takes the address at once")
    wait_for(lambda: holds_nothing(n4), "the keeper has released everything")
    await_settled(cluster, n2, [n2, n8])
    wait_for(lambda: noted(n8, "vacated", node=4), "the others are told")
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.start_daemon()
    await_settled(cluster, n2)


def test_the_masters_corosync_hangs(make_cluster: MakeCluster) -> None:
    """A stopped corosync neither answers nor reports anything. The lease ends by itself, and everything is released."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)
    n4.pause_corosync()
    wait_for(lambda: noted(n4, "lease-ended"), "the lease ends")
    wait_for(lambda: holds_nothing(n4), "and nothing is held")
    master_is(cluster, n2, [n2, n8])
    stopped, started = n4.service_log()[-1], n2.service_log()[-1]
    assert (stopped[1], started[1]) == ("stop", "start")
    assert stopped[0] < started[0], "the service ran twice"
    n4.resume_corosync()
    await_settled(cluster, n2)
