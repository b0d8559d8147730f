"""What fails on a living master is noticed, repaired or handed over, and shown on every node (service.md#watching)."""

import re
from typing import Any

import pytest

from lab import texts
from lab.cluster import NETWORK6, Cluster, Node, plain_conf, stays, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, noted, obstacles, refused, service_changes, settled, status

PUBLIC = "192.0.2.10"
GATEWAY = "192.0.2.254"


def duty(observer: Node, name: str) -> dict[str, Any]:
    """Return the state of one of the master's duties, as `observer` reports it."""
    return next((each for each in status(observer).get("health", {}).get("duties", ()) if each["duty"] == name), {})


def kill_service(node: Node) -> None:
    """Kill the service once the daemon has seen it run."""
    wait_for(lambda: duty(node, "service").get("state") == "ok", "the service is known to run")
    before = len(noted(node, "duty-failed"))
    node.run(["sh", "-c", "kill -9 $(cat /run/lab/service.pid)"])
    wait_for(lambda: len(noted(node, "duty-failed")) > before or status(node)["health"]["paused_by"], "the end is noticed")


def test_a_service_is_restarted_twice_and_then_moves(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(**CALM)
    n1, n2, n3 = cluster.nodes
    cluster.start_daemons()
    settled(cluster, n1)
    for failures in (1, 2):
        kill_service(n1)
        wanted = {"duty": "service", "state": "ok", "why": None, "failures": failures}
        wait_for(lambda wanted=wanted: duty(n3, "service") == wanted, "a slave shows the repair")
        assert n1.service_running()
    kill_service(n1)
    wait_for(lambda: n2.service_running() and obstacles(n3, n1) == ["cannot-serve"], "n2 takes over")
    assert noted(n1, "handed-over", duty="service", to=2)
    assert "its service keeps failing" in n3.cli("why", "master").stdout
    wait_for(lambda: status(n2)["config"]["version"] == 2 and status(n2)["phase"] == "settled", "n2 has the highest priority")
    n3.cli("service", "clear")
    settled(cluster, n2)


def test_a_pause_outlives_the_daemon(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(settings={"fencing": {"restart_ms": 60_000, "watchdog_timeout_ms": 90_000}}, **CALM)
    n1, n2, n3 = cluster.nodes
    cluster.start_daemons()
    settled(cluster, n1)
    assert "is paused" in n2.cli("service", "pause").stdout
    n2.cli("service", "pause")
    refused(n2, "service", "stop", status=2)
    kill_service(n1)
    wait_for(lambda: duty(n3, "service").get("state") == "failed", "a slave shows that the service is down")
    assert re.search(r"(?m)^warning +watching: the watching is paused by root", n3.cli("check", check=False).stdout)
    n1.kill_daemon()
    n1.start_daemon()
    wait_for(lambda: status(n1).get("acting"), "the new daemon is master")
    stays(lambda: not any(node.service_running() for node in cluster.nodes), "no node starts the service", 3)
    assert "paused by root" in n1.cli("status").stdout
    n3.cli("service", "resume")
    settled(cluster, n1)


@pytest.mark.parametrize("answer", ["exit 3", "sleep 600"], ids=["never-runs", "hangs"])
def test_a_status_that_tells_nothing_causes_no_restart(make_cluster: MakeCluster, answer: str) -> None:
    cluster = make_cluster(nodes=1, settings={"service": {"timeout_s": 5}}, **CALM)
    (node,) = cluster.nodes
    node.path("/etc/corolistener/service").write_text(texts.SERVICE.replace("running || exit 3", answer))
    cluster.start_daemons()
    wait_for(lambda: duty(node, "service").get("state") == "unwatched", "the hook is reported")
    assert re.search(
        r"(?m)^warning +service: the service on n1 was started, but is not watched", node.cli("check", check=False).stdout
    )
    assert (service_changes(cluster), len(noted(node, "hook-ran", verb="start"))) == ([("start", 1)], 1)


def public_network(cluster: Cluster) -> None:
    """Connect each node's bridge pub0 to a second switch, which is also the gateway. A guest keeps the carrier of pub0 up."""
    cluster.ip("link add pub up type bridge", f"addr add {GATEWAY}/24 dev pub")
    for node in cluster.nodes:
        cluster.ip(f"link add p{node.nodeid} type veth peer name eth1 netns {node.init.pid}")
        cluster.ip(f"link set p{node.nodeid} master pub up")
        node.ip("link add pub0 up type bridge", "link set eth1 master pub0 up", f"addr add 192.0.2.{node.nodeid}/24 dev pub0")
        node.ip("link add vnet0 type veth peer name guest0", "link set vnet0 master pub0 up", "link set guest0 up")


@pytest.mark.parametrize(
    ("fault", "why"), [("down", "eth1 has no carrier"), ("nomaster", f"{GATEWAY} does not answer")], ids=["cable", "switch"]
)
def test_the_cloud_ip_leaves_a_dead_public_link(make_cluster: MakeCluster, fault: str, why: str) -> None:
    probe = {"probe": GATEWAY} if fault == "nomaster" else {}
    cluster = make_cluster(settings={"cloud": {"ip": PUBLIC, "device": "pub0", **probe}}, **CALM)
    n1, _, n3 = cluster.nodes
    public_network(cluster)
    cluster.start_daemons()

    def holders() -> list[int]:
        return [node.nodeid for node in cluster.nodes if node.holds(PUBLIC, "pub0") and node.service_running()]

    wait_for(lambda: holders() == [1] and all(each["eligible"] for each in status(n1)["nodes"]), "n1 serves")
    cluster.ip(f"link set p1 {fault}")
    wait_for(lambda: holders() == [2] and not n1.holds(PUBLIC, "pub0"), "n2 serves")
    assert "NO-CARRIER" not in n1.run(["ip", "link", "show", "pub0"]).stdout
    checked = n3.cli("check", check=False)
    assert (checked.returncode, f"device pub0: {why}" in checked.stdout) == (1, True), checked.stdout


def two_links(nodes: list[Node], **timers: int) -> str:
    """Return a corosync.conf whose link 0 uses IPv6, and whose link 1 uses the nodes' usual addresses."""
    return re.sub(
        r"ring0_addr: (\S+\.(\d+))\n", rf"ring0_addr: {NETWORK6}:\2\n\t\tring1_addr: \1\n", plain_conf(nodes, **timers)
    )


def cut_link_0(node: Node, how: str = "add") -> None:
    """Drop all that a node sends on link 0. With `how` "del", end that."""
    node.ip(*(f"route {how} blackhole {other.address6}/128" for other in node.cluster.others(node)))


def test_one_of_two_ring_links_is_down(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(conf=two_links, **CALM)
    n1, n2, n3 = cluster.nodes
    cluster.start_daemons()
    settled(cluster, n1)
    cut_link_0(n2)
    down = [{"node": 1, "other": 2, "link": 0}, {"node": 2, "other": 3, "link": 0}]
    wait_for(lambda: all(status(node)["health"]["links"] == down for node in cluster.nodes), "all nodes show both ends")
    wait_for(lambda: noted(n1, "ring-link-down", node=2, link=0), "the log has it")
    assert "link 0 between n2 and n3 is down" in n1.cli("status").stdout
    assert n2.cli("config", "pull").stderr == "", "the other nodes answer on link 1"
    cut_link_0(n2, "del")
    wait_for(lambda: not status(n3)["health"]["links"] and noted(n1, "ring-link-up", node=2), "the link is back")
