"""`import`: a cluster of corosync alone gets corolistener, and corosync goes on running."""

import re

from lab.cluster import Node, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import AUTHKEY, KEY, SETTINGS, ended, typed
from lab.stories import CALM, master_is, status
from lab.texts import plain_conf


def by_hand(nodes: list[Node], **timers: int) -> str:
    """Return a file without what corolistener needs, and with an option that weakens the quorum."""
    text = plain_conf(nodes, quorum="\tlast_man_standing: 1\n\twait_for_all: 1\n", **timers)
    return re.sub(r"\t\t(name|prio|replication): .*\n|\tconfig_version: .*\n", "", text)


def starts(node: Node) -> None:
    """Do what systemd does at the end of an import."""
    node.start_daemon(supervised=True)


def test_a_running_cluster_is_taken_over(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(corosync=False, conf=by_hand, **CALM)
    for node in cluster.nodes:
        node.path(KEY).unlink()
        node.path(AUTHKEY).unlink(missing_ok=True)
    n1, *others = cluster.nodes
    for node in others:
        node.path(SETTINGS).unlink()
    cluster.start_corosync()
    cluster.wait_quorate()
    before = {node: node.membership() for node in cluster.nodes}

    with typed(n1, "import", start=starts) as running:
        said = n1.path("/tmp/said")
        wait_for(lambda: "It asks for this token" in said.read_text() or running.poll() is not None, "it prints the token")
        found = re.search(r"^  corolistener (join .+)\n.*: (\w+)$", said.read_text(), re.MULTILINE)
        assert found, said.read_text()
        for node in others:
            with typed(node, *found[1].split(), token=found[2], start=starts) as following:
                assert "corolistener runs on" in ended(node, following)
        assert "corolistener runs on all 3 nodes" in ended(n1, running)

    master_is(cluster, n1)
    assert {node: node.membership() for node in cluster.nodes} == before, "the ring is the same, so corosync was not restarted"
    assert len({node.corosync_conf for node in cluster.nodes}) == 1
    assert "last_man_standing" not in n1.corosync_conf
    assert [each["priority"] for each in status(n1)["nodes"]] == [100, 99, 98]
    assert len({node.path(KEY).read_bytes() for node in cluster.nodes}) == 1
