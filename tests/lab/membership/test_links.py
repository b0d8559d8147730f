"""Two of three nodes do not hear each other, and the third hears both."""

import json
from collections.abc import Iterator

import pytest

from lab.cluster import Cluster, Node, plain_conf, wait_for

SYSTEMCTL = """#!/bin/sh
# The machines of the lab have no systemd. This does to corosync what systemctl does.
for word; do case $word in start | stop) verb=$word ;; esac done
echo "$*" >>/run/lab/systemctl
cd /run/lab || exit 1
if [ "$verb" = start ]; then
    rm corosync.stop
    exec setsid -f sh corosync.sh
fi
touch corosync.stop
kill "$(cat corosync.pid)"
while [ -e corosync.pid ]; do sleep 0.05; done
"""


def conf(nodes: list[Node]) -> str:
    """Return a corosync.conf with a long consensus timeout and without real-time priority.

    Until that timeout no ring can form with a link missing. Later it is chance whether n3 takes n1 or n2, and n2 stays if it
    keeps a lease.

    corosync spins while a client's request waits for a ring. Real nodes have their own processors. Here the spinning would stop
    the other nodes, and other tests, for 100 ms at a time, and so prolong itself.
    """
    return plain_conf(nodes, token=4000, consensus=20_000, knet_ping_timeout=4000) + "system {\n\tsched_rr: no\n}\n"


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """n2 hears neither of the others yet."""
    with Cluster(3, conf) as cluster:
        for node in cluster.nodes:
            program = node.path("/run/lab/bin/systemctl")
            program.parent.mkdir()
            program.write_text(SYSTEMCTL)
            program.chmod(0o755)
        for other in (1, 3):
            hears_not(cluster.node(2), cluster.node(other), "add")
        cluster.start_corosync()
        for node in cluster.nodes:
            node.start_daemon(env={"PATH": "/run/lab/bin:/usr/sbin:/usr/bin:/sbin:/bin"})
        yield cluster


def hears_not(one: Node, other: Node, verb: str) -> None:
    """Cut (`add`) or repair (`del`) the path between two nodes only."""
    for node, far in ((one, other), (other, one)):
        node.ip(f"route {verb} blackhole {far.address}/32")


def master(node: Node) -> int | None:
    """Return the master by the node's own daemon; None also while that does not answer."""
    answer = node.cli("status", "--json", check=False)
    found: int | None = json.loads(answer.stdout)["master"] if answer.returncode == 0 else None
    return found


def test_the_lower_of_two_nodes_without_a_link_leaves_the_ring_until_it_hears_the_other(cluster: Cluster) -> None:
    n1, n2, n3 = cluster.nodes
    wait_for(lambda: [master(node) for node in cluster.nodes] == [1, None, 1], "n1 is master")
    wait_for(lambda: "corosync-connected" in n2.log_text(), "n2's daemon runs")
    for node in cluster.nodes:
        node.harmed = True
    hears_not(n2, n3, "del")
    wait_for(lambda: n2.pid("corosync") is None, "n2 stops its corosync")
    wait_for(lambda: n1.service_running() and master(n1) == master(n3) == 1, "the others go on")
    cluster.wait_quorate([n1, n3])
    assert "link-missing node=1 other=2 by=3" in n2.log_text()
    assert n2.pid("daemon") is not None
    hears_not(n1, n2, "del")
    wait_for(lambda: {master(node) for node in cluster.nodes} == {1}, "n2 is back")
    said = [line.split() for line in n2.path("/run/lab/systemctl").read_text().splitlines()]
    assert [words[:2] for words in said] == [["--job-mode=ignore-dependencies", verb] for verb in ("stop", "start")]
