"""Another process of a node in the daemons' group, on real corosync, does not count as the node's daemon."""

import subprocess
import sys
from pathlib import Path

from lab.cluster import Cluster, Node, assert_stays, wait_for
from lab.conftest import MakeCluster
from lab.machine import Entered
from lab.stories import CALM, FENCING, await_settled, everything, noted, status

PROGRAM = Path(__file__).parent.with_name("second_process.py")
HECKLER = PROGRAM.with_name("heckler.py")


def join_the_group(cluster: Cluster, node: Node) -> Entered:
    """Start the program that repeats messages on a node. Return when all daemons have noticed it."""
    process = node.popen([sys.executable, str(PROGRAM)], stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    assert process.stdout.readline() == "joined\n"
    wait_for(lambda: all(noted(each, "second-process", node=node.nodeid) for each in cluster.nodes), "all have noticed it")
    return process


def member(observer: Node, node: Node) -> bool:
    return next(bool(each["member"]) for each in status(observer)["nodes"] if each["id"] == node.nodeid)


def test_it_neither_speaks_nor_leaves_nor_stands_in_for_the_daemon(make_cluster: MakeCluster) -> None:
    """A process on n3 sends invalid messages and ends. One on the master's node repeats messages, and outlives the daemon."""
    cluster = make_cluster(daemons=True, settings=FENCING, **CALM)
    n1, n2, n3 = cluster.nodes
    await_settled(cluster, n1)
    at_the_start = {node: noted(node, "absent") for node in cluster.nodes}  # a daemon that starts last is missed
    process = join_the_group(cluster, n1)
    n3.run([sys.executable, str(HECKLER), "200"], timeout=120)
    wait_for(lambda: noted(n1, "second-process", node=3), "the master has noticed the process on n3")
    assert_stays(lambda: everything(n1), "n1 serves", 2)
    for node in cluster.nodes:
        for code in ("daemon-gone", "left", "lease-ended", "farewell"):
            assert noted(node, code) == []
        assert noted(node, "absent") == at_the_start[node]
        assert status(node)["bad_messages"] == 0
        assert all(member(node, other) for other in cluster.nodes)

    n1.kill_daemon()
    wait_for(lambda: noted(n2, "left", node=1) and noted(n3, "left", node=1), "its node counts as lost")
    wait_for(lambda: status(n2)["master"] == n2.nodeid, "another master")
    assert not member(n2, n1)
    n1.start_daemon()
    wait_for(lambda: member(n2, n1) and member(n3, n1) and status(n1)["quorate"], "the next daemon is taken in")
    assert process.poll() is None
    process.kill()
    process.wait()
    wait_for(lambda: any(everything(node) for node in cluster.nodes), "somebody serves")
    for node in (n2, n3):
        assert noted(node, "lease-ended") == []
        assert member(node, n1)
