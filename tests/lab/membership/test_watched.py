"""What fails on a living master is noticed, repaired or handed over, and shown on every node (service.md#watching)."""

import re
from typing import Any

from lab.cluster import NETWORK6, Cluster, Node, plain_conf, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, await_settled, noted, status

PUBLIC = "192.0.2.10"


def duty(observer: Node, name: str) -> dict[str, Any]:
    """Return the state of one of the master's duties, as `observer` reports it."""
    return next((each for each in status(observer).get("health", {}).get("duties", ()) if each["duty"] == name), {})


def public_network(cluster: Cluster) -> None:
    """Connect each node's bridge pub0 to a second switch. A guest keeps the carrier of pub0 up."""
    cluster.ip("link add pub up type bridge")
    for node in cluster.nodes:
        cluster.ip(f"link add p{node.nodeid} type veth peer name eth1 netns {node.init.pid}")
        cluster.ip(f"link set p{node.nodeid} master pub up")
        node.ip("link add pub0 up type bridge", "link set eth1 master pub0 up", f"addr add 192.0.2.{node.nodeid}/24 dev pub0")
        node.ip("link add vnet0 type veth peer name guest0", "link set vnet0 master pub0 up", "link set guest0 up")


def test_the_cloud_ip_leaves_a_dead_public_link(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(settings={"cloud": {"ip": PUBLIC, "device": "pub0"}}, **CALM)
    n1, _, n3 = cluster.nodes
    public_network(cluster)
    cluster.start_daemons()

    def holders() -> list[int]:
        return [node.nodeid for node in cluster.nodes if node.holds(PUBLIC, "pub0") and node.service_running()]

    wait_for(lambda: holders() == [1] and all(each["eligible"] for each in status(n1)["nodes"]), "n1 serves")
    cluster.ip("link set p1 down")
    wait_for(lambda: holders() == [2] and not n1.holds(PUBLIC, "pub0"), "n2 serves")
    assert "NO-CARRIER" not in n1.run(["ip", "link", "show", "pub0"]).stdout
    checked = n3.cli("check", check=False)
    assert checked.returncode == 1
    assert "device pub0: eth1 has no carrier" in checked.stdout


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
    await_settled(cluster, n1)
    cut_link_0(n2)
    down = [{"node": 1, "other": 2, "link": 0}, {"node": 2, "other": 3, "link": 0}]
    wait_for(lambda: all(status(node)["health"]["links"] == down for node in cluster.nodes), "all nodes show both ends")
    wait_for(lambda: noted(n1, "ring-link-down", node=2, link=0), "the log has it")
    assert "link 0 between n2 and n3 is down" in n1.cli("status").stdout
    assert n2.cli("config", "pull").stderr == "", "the other nodes answer on link 1"
    cut_link_0(n2, "del")
    wait_for(lambda: not status(n3)["health"]["links"] and noted(n1, "ring-link-up", node=2), "the link is back")
