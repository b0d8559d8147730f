"""Takeover on real nodes: which node is master when nodes, links and quorum come and go."""

import itertools

from lab import beats
from lab.cluster import SEED, Cluster, Node, stays, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    FENCING,
    PATIENT,
    QUICK,
    master_is,
    masters_in_log,
    noted,
    nothing,
    settled,
    status,
)


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    return make_cluster(**{"settings": FENCING, **QUICK, **options})


def test_the_masters_node_dies(make_cluster: MakeCluster) -> None:
    """The next node takes over, takes the highest priority, and stays master when the old one returns."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    settled(cluster, n4)
    n4.power_off()
    settled(cluster, n2, [n2, n8])
    ranks = {node["id"]: node["priority"] for node in status(n2)["nodes"]}
    assert ranks == {2: 100, 4: 99, 8: 98}
    assert n2.config_version() == 2
    assert "ihttpd" in n2.corosync_conf
    n4.power_on(start=True)
    settled(cluster, n2)
    assert masters_in_log(n8)[-2:] == [4, 2]
    assert not n4.lock_files()


def test_the_masters_link_is_cut(make_cluster: MakeCluster) -> None:
    """Within a second of losing quorum the node holds nothing, long before its lease ends for the others. After the link is
    restored, mastership does not move, and all files become equal."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    settled(cluster, n4)
    n4.cut()
    wait_for(lambda: noted(n4, "quorum-lost"), "the cut node sees that it has no quorum")
    wait_for(lambda: nothing(n4), "the cut node holds nothing")
    wait_for(lambda: noted(n4, "address-dropped") and noted(n4, "service-stopped"), "and says so")
    # The lease ends as soon as the group has no majority, which is before corosync's callback about the quorum.
    assert noted(n4, "lease-ended")[-1].split()[0] <= noted(n4, "address-dropped")[-1].split()[0]
    wait_for(lambda: len(noted(n4, "lock-released")) == 2, "the release of both locks is logged")
    settled(cluster, n2, [n2, n8])
    stopped, started = n4.service_log()[-1], n2.service_log()[0]
    assert (stopped[1], started[1]) == ("stop", "start")
    assert stopped[0] < started[0], "the service ran twice"
    n4.heal()
    settled(cluster, n2)
    stays(lambda: status(n8).get("master") == 2, "n2 stays master after the heal", 3)
    assert masters_in_log(n8)[-2:] == [4, 2]
    assert masters_in_log(n2)[-2:] == [4, 2]
    assert noted(n2, "role")[-1] == noted(n2, "role", role="master")[-1]
    assert n4.config_version() == n2.config_version() == n8.config_version() == 2


def test_a_planned_stop_hands_over(make_cluster: MakeCluster) -> None:
    """SIGTERM makes the node leave gracefully: the service stops first, then the rest. No node waits for a lease."""
    cluster = up(make_cluster, **CALM, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    settled(cluster, n4)
    waits = noted(n2, "service-waits")
    n4.stop_daemon()
    settled(cluster, n2, [n2, n8])
    assert nothing(n4)
    assert noted(n2, "farewell", node=4)
    assert noted(n2, "service-waits") == waits, "a farewell is proof enough"
    stopped, dropped = noted(n4, "service-stopped")[-1], noted(n4, "address-dropped")[-1]
    assert stopped.split()[0] <= dropped.split()[0]


def test_corosync_restarts_under_a_running_daemon(make_cluster: MakeCluster) -> None:
    """The daemon releases everything at once and connects again. The service never runs on two nodes."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, _ = cluster.nodes
    settled(cluster, n4)
    pid = n4.pid("daemon")
    n4.stop_corosync()
    wait_for(lambda: noted(n4, "corosync-lost"), "the daemon says that corosync is gone")
    wait_for(lambda: nothing(n4), "and holds nothing")
    n4.start_corosync(restart="always", pull=True)
    wait_for(lambda: len(noted(n4, "corosync-connected")) == 2, "the daemon connects again")
    settled(cluster, n2)
    assert n4.pid("daemon") == pid
    changes = sorted((when, what, n.nodeid) for n in cluster.nodes for when, what in n.service_log())
    assert [what for _, what, _ in changes] == ["start", "stop", "start"]


def killed(node: Node) -> None:
    pid = node.pid("daemon")
    node.kill_daemon()
    wait_for(lambda: node.pid("daemon") not in (None, pid), "the supervisor starts the daemon again")


def test_kill_9_of_the_masters_daemon(make_cluster: MakeCluster) -> None:
    """The next process adopts everything: the address stays, the service never stops, the master stays the same."""
    cluster = up(make_cluster, settings={"fencing": FENCING["fencing"] | PATIENT}, **CALM, **SEED)
    cluster.start_daemons(supervised=True)
    n4, n8 = cluster.nodes[1:]
    settled(cluster, n4)
    started, masters = n4.service_log(), masters_in_log(n8)
    witness = cluster.witness(n4)
    for _ in range(3):
        killed(n4)
        settled(cluster, n4)
    witness.stop()
    assert not [fact for fact in witness.facts() if fact.get("what") == "deleted"], "the address left"
    assert n4.service_log() == started
    assert masters_in_log(n8) == masters
    assert len(noted(n4, "adopted")) == 3


def test_the_masters_daemon_dies_for_good(make_cluster: MakeCluster) -> None:
    """After restart_ms its node counts as lost. Its keeper releases everything, and tells the others."""
    cluster = up(make_cluster, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    settled(cluster, n4)
    n4.kill_daemon()
    wait_for(lambda: noted(n2, "absent", node=4), "n4 is declared absent after restart_ms")
    wait_for(lambda: n2.holds("172.31.223.100"), "n2 takes the address at once")
    wait_for(lambda: nothing(n4), "the keeper has released everything")
    settled(cluster, n2, [n2, n8])
    wait_for(lambda: noted(n8, "vacated", node=4), "the others are told")
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.start_daemon()
    settled(cluster, n2)


def test_the_masters_daemon_is_stopped_and_continued(make_cluster: MakeCluster) -> None:
    """After SIGSTOP for longer than restart_ms the node counts as absent, and another is master. The keeper ends the service.
    After SIGCONT the daemon first releases everything."""
    cluster = up(make_cluster, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    settled(cluster, n4)
    n4.pause_daemon()
    wait_for(lambda: noted(n2, "absent", node=4), "the silent daemon is declared absent")
    wait_for(lambda: nothing(n4), "the keeper has released everything")
    n4.resume_daemon()
    settled(cluster, n2)
    lease_expired, dropped = noted(n4, "lease-ended")[-1], noted(n4, "address-dropped")[-1]
    assert lease_expired.split()[0] <= dropped.split()[0]
    assert masters_in_log(n8)[-2:] == [4, 2]
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]


def test_the_masters_corosync_hangs(make_cluster: MakeCluster) -> None:
    """A stopped corosync neither answers nor reports anything. The lease ends by itself, and everything is released."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    settled(cluster, n4)
    n4.pause_corosync()
    wait_for(lambda: noted(n4, "lease-ended"), "the lease ends")
    wait_for(lambda: nothing(n4), "and nothing is held")
    master_is(cluster, n2, [n2, n8])
    stopped, started = n4.service_log()[-1], n2.service_log()[-1]
    assert (stopped[1], started[1]) == ("stop", "start")
    assert stopped[0] < started[0], "the service ran twice"
    n4.resume_corosync()
    settled(cluster, n2)


def rings(node: Node) -> list[str]:
    """Return the nodes of every ring that the node was in, oldest first."""
    return [line.split(" nodes=")[1] for line in noted(node, "ring")]


def went_on(node: Node, nodes: str) -> bool:
    """Return whether a quorate primary view was formed in a ring of these nodes. A ring of a few ms forms none."""
    found = [line.split(" ring=")[1].split()[0] for line in noted(node, "ring", nodes=nodes)]
    return any(noted(node, "view", ring=ring, members=nodes) for ring in found)


def test_a_switch_reboots(make_cluster: MakeCluster) -> None:
    """All nodes lose quorum at once and get it back. No primary view survived, so the same node is master again. But knet
    restores the links one by one: if two nodes form a view before the third returns, their view continues."""
    cluster = up(make_cluster, daemons=True, **SEED)
    n2, n4, n8 = cluster.nodes
    settled(cluster, n4)
    # All at once. If the links were cut one by one, two nodes would have quorum for a moment, and their view would continue.
    cluster.cut()
    for node in cluster.nodes:
        wait_for(lambda node=node: noted(node, "quorum-lost"), f"{node.name} is alone")  # type: ignore[misc]
        wait_for(lambda node=node: nothing(node), f"{node.name} holds nothing")  # type: ignore[misc]
    cluster.heal()
    wait_for(lambda: all(rings(node)[-1] == "2,4,8" for node in cluster.nodes), "all are together again")
    settled(cluster, n2 if went_on(n2, "2,8") or went_on(n8, "2,8") else n4)
    times = list(itertools.chain.from_iterable(node.service_log() for node in cluster.nodes))
    assert [what for _, what in sorted(times)] == ["start", "stop", "start"]
