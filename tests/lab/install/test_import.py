"""`import`: a cluster of corosync alone gets corolistener, and corosync goes on running."""

import re
from collections.abc import Callable

from lab.cluster import SEED, Node, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import AUTHKEY, KEY, SETTINGS, output_at_end, typed
from lab.stories import CALM, await_settled, master_is, status
from lab.texts import plain_conf


def by_hand(nodes: list[Node], **timers: int) -> str:
    """Return a file without what corolistener needs, and with an option that weakens the quorum."""
    text = plain_conf(nodes, quorum="\tlast_man_standing: 1\n\twait_for_all: 1\n", **timers)
    return re.sub(r"\t\t(name|prio|replication): .*\n|\tconfig_version: .*\n", "", text)


def starts(node: Node) -> None:
    """Do what systemd does at the end of an import."""
    node.start_daemon(supervised=True)


def take_over(n1: Node, others: list[Node], start: Callable[[Node], None]) -> None:
    """Run `import` on `n1`, and the command that it prints on the other nodes."""
    with typed(n1, "import", start=start) as running:
        said = n1.path("/tmp/said")
        wait_for(lambda: "It asks for this token" in said.read_text() or running.poll() is not None, "it prints the token")
        found = re.search(r"^  corolistener (join .+)\n.*: (\w+)$", said.read_text(), re.MULTILINE)
        assert found, said.read_text()
        for node in others:
            with typed(node, *found[1].split(), token=found[2], start=start) as following:
                assert "corolistener runs on" in output_at_end(node, following)
        assert "corolistener runs on all 3 nodes" in output_at_end(n1, running)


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

    take_over(n1, others, starts)

    master_is(cluster, n1)
    assert {node: node.membership() for node in cluster.nodes} == before, "the ring is the same, so corosync was not restarted"
    assert len({node.corosync_conf for node in cluster.nodes}) == 1
    assert "last_man_standing" not in n1.corosync_conf
    assert [each["priority"] for each in status(n1)["nodes"]] == [100, 99, 98]
    assert len({node.path(KEY).read_bytes() for node in cluster.nodes}) == 1


def test_the_sample_of_vmmanager_is_made_to_start(make_cluster: MakeCluster) -> None:
    """corosync 3 does not start with this file, so no transaction can repair it."""
    cluster = make_cluster(corosync=False, **SEED)
    n2, n4, n8 = cluster.nodes
    for node in cluster.nodes:
        node.corosync_conf = re.sub(r".*\b(version: 2|provider: .*)\n", "", node.corosync_conf)
        for path in (KEY, AUTHKEY):
            node.path(path).unlink(missing_ok=True)
        node.run(["sh", "-ec", "mount -t tmpfs none /usr/local; mkdir -p /usr/local/mgr5/sbin"])
    assert n2.run(["corosync", "-t"], check=False).returncode
    take_over(n2, [n4, n8], Node.start_all)
    wait_for(lambda: status(n2)["master"] == 4, "the node with the highest priority is master")
    await_settled(cluster, n4)
    for node in cluster.nodes:
        assert node.run(["/usr/local/mgr5/sbin/corolistener", "-l"]).stdout.count("joined") == 3
