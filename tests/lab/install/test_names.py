"""Names as ring addresses, and a name server that does not answer: it may be a VM of this very cluster."""

import re
from typing import Any

from lab.cluster import NETWORK, Cluster, Node, plain_conf, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, PATIENT, assert_refused, await_settled, in_force, noted, service_changes, status

HOLE = f"{NETWORK}.250"


def named_conf(nodes: list[Node], **timers: Any) -> str:
    """Return a corosync.conf whose ring addresses are the names of the nodes."""
    return re.sub(r"ring0_addr: \S+(\n\t\tnodeid: \d+\n\t\tname: )(\S+)", r"ring0_addr: \2\1\2", plain_conf(nodes, **timers))


def name_server_dies(cluster: Cluster) -> None:
    """Let every node forget all names, and ask a name server to which packets go and from which none comes."""
    for node in cluster.nodes:
        node.ip(f"neigh replace {HOLE} lladdr 02:00:00:00:00:99 dev vmbr0 nud permanent")
        node.path("/etc/resolv.conf").unlink()
        node.path("/etc/resolv.conf").write_text(f"nameserver {HOLE}\n")
        node.path("/etc/hosts").write_text("127.0.0.1 localhost\n")


def reloads(cluster: Cluster) -> int:
    """Return how often corosync has read its file again, on all nodes."""
    return sum(node.output("corosync").count("Config reload requested") for node in cluster.nodes)


def test_a_dead_name_server(make_cluster: MakeCluster) -> None:
    """Nothing that runs notices it. Only a change that corosync would have to load is refused: it would stop the ring."""
    cluster = make_cluster(daemons=True, conf=named_conf, settings={"fencing": PATIENT}, **CALM)
    n1, n2 = cluster.nodes[:2]
    await_settled(cluster, n1)
    late = [noted(node, "absent") for node in cluster.nodes]  # daemons that started slowly on a busy machine
    name_server_dies(cluster)

    found = n1.cli("check", check=False).stdout
    assert f"id 1, {n1.name}, priority 100" in found
    assert not [line for line in found.splitlines() if line.startswith("error")]
    assert "is the newest there is" in n2.cli("config", "pull").stdout

    n1.send("daemon", 1)
    wait_for(lambda: len(noted(n1, "settings")) > 1, "the settings are read again")
    for node in (n1, n2):
        node.kill_daemon()
        wait_for(lambda node=node: node.exits("daemon"), "it has ended")  # type: ignore[misc]
        node.start_daemon()
        wait_for(lambda node=node: status(node).get("quorate"), "the new daemon works")  # type: ignore[misc]
    await_settled(cluster, n1)
    assert [noted(node, "absent") for node in cluster.nodes] == late, "they were back in time"
    assert service_changes(cluster) == [("start", 1)]

    n2.cli("node", "edit", "3", "--priority", "5")
    before = in_force(cluster, 2)
    assert "the resolver does not find n1, n2, n3" in assert_refused(n2, "node", "edit", "3", "--name", "three")
    wait_for(lambda: all(node.corosync_conf.encode() == before for node in cluster.nodes), "all files are as they were")
    assert reloads(cluster) == 0
    assert not any(noted(node, "lease-ended") for node in cluster.nodes)
