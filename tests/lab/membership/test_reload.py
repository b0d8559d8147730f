"""Reloads of different files on real corosync: it may keep a wrong quorum, and the daemon corrects this."""

import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from corolistener.corosync.votequorum import Flag, VoteQuorum
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.probe_bindings import Probe, Remote, probes
from lab.stories import noted, runtime_versions

MakeProbe = Callable[[Any], Probe]
ATTEMPTS = 20


@pytest.fixture(name="probe")
def _probe() -> Iterator[MakeProbe]:
    yield from probes()


def write(node: Node, version: int, votes: int) -> None:
    """Write another version and other expected votes to the node's file."""
    text = re.sub(r"(config_version: )\d+", rf"\g<1>{version}", node.corosync_conf)
    node.corosync_conf = re.sub(r"(expected_votes: )\d+", rf"\g<1>{votes}", text)


def reload(cluster: Cluster, version: int) -> None:
    """Reload corosync through node 1. Return when all nodes have reloaded."""
    cluster.node(1).run(["corosync-cfgtool", "-R"])
    wait_for(lambda: all(set(runtime_versions(node).values()) == {version} for node in cluster.nodes), "all have reloaded")


def quorate(seen: list[Remote]) -> bool:
    return all(Flag.QUORATE in each.getinfo(0).flags for each in seen)


def there_and_back(cluster: Cluster, version: int) -> int:
    """Let only node 3 expect 7 votes, then all expect 3 again. Return the new version.

    Node 3's message then mostly arrives between the others', depending on the token, so corosync keeps a wrong value.
    """
    for node in cluster.nodes:
        write(node, version + 1, 7 if node.nodeid == 3 else 3)
    reload(cluster, version + 1)
    for node in cluster.nodes:
        write(node, version + 2, 3)
    reload(cluster, version + 2)
    return version + 2


def test_with_the_daemon_quorum_comes_back(make_cluster: MakeCluster, probe: MakeProbe) -> None:
    """Quorum returns every time, even with a daemon on only one node. Alone, that daemon is no majority and changes no file."""
    cluster = make_cluster(quorum="\texpected_votes: 3\n")
    seen = [probe(node).open(VoteQuorum) for node in cluster.nodes]
    n2 = cluster.node(2)
    n2.start_daemon()
    wait_for(lambda: noted(n2, "quorum-gained"), "the daemon is there")
    version = 1
    for _ in range(ATTEMPTS):
        version = there_and_back(cluster, version)
        wait_for(lambda: quorate(seen), "there is quorum again")
        if noted(n2, "votes-recounted", expected=3):
            break
    assert noted(n2, "votes-recounted", expected=3), f"corosync was right {ATTEMPTS} times: is it mended?"
    assert [each.getinfo(0).quorum for each in seen] == [2, 2, 2]
