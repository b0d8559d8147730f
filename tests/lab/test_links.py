"""Two of three nodes do not hear each other, and the third hears both."""

import json
from collections.abc import Iterator

import pytest

from lab.cluster import TUNED, Cluster, Node, wait_for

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


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(3, **TUNED) as cluster:
        for node in cluster.nodes:
            program = node.path("/run/lab/bin/systemctl")
            program.parent.mkdir()
            program.write_text(SYSTEMCTL)
            program.chmod(0o755)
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
    wait_for(lambda: [master(node) for node in cluster.nodes] == [1, 1, 1], "n1 is master")
    n2.harmed = True
    hears_not(n1, n2, "add")
    wait_for(lambda: n2.pid("corosync") is None, "n2 stops its corosync")
    # n3 becomes master if one of its short rings with n2 lasted long enough for a view.
    wait_for(lambda: any(n.service_running() and master(n1) == master(n3) == n.nodeid for n in (n1, n3)), "the others go on")
    assert "link-missing node=1 other=2 by=3" in n2.log_text()
    assert n2.pid("daemon") is not None
    hears_not(n1, n2, "del")
    wait_for(lambda: {master(node) for node in cluster.nodes} in ({1}, {2}, {3}), "n2 is back")
    said = [line.split() for line in n2.path("/run/lab/systemctl").read_text().splitlines()]
    assert [words[:2] for words in said] == [["--job-mode=ignore-dependencies", verb] for verb in ("stop", "start")]
