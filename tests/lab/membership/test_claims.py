"""Quorum counts only with a majority of all votes, in the cluster that the file describes: safety rules 3 and 21."""

import pytest

from lab.cluster import Cluster, Node
from lab.conftest import MakeCluster
from lab.stories import FENCING, QUICK, await_settled, holds_nothing, noted, service_changes, status
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for

SAMPLE = """totem {
	version: 2
	cluster_name: debian
	crypto_cipher: none
	crypto_hash: none
}
logging {
	to_stderr: yes
	to_syslog: no
}
quorum {
	provider: corosync_votequorum
}
nodelist {
	node {
		name: node1
		nodeid: 1
		ring0_addr: 127.0.0.1
	}
}
"""
"""The corosync.conf with which a distribution starts corosync when the package is installed."""


@pytest.fixture
def halves(make_cluster: MakeCluster) -> tuple[Cluster, list[Node], list[Node]]:
    """A cold start in two partitions. The file expects three votes, but the cluster has five nodes."""
    cluster = make_cluster(nodes=5, settings=FENCING, corosync=False, quorum="\texpected_votes: 3\n", **QUICK)
    small, large = cluster.nodes[:2], cluster.nodes[2:]
    cluster.split(small, large)
    for node in cluster.nodes:
        node.start_all(pull=False)
    return cluster, small, large


def test_the_smaller_part_of_a_cold_start_does_nothing(halves: tuple[Cluster, list[Node], list[Node]]) -> None:
    """corosync reports quorum in both partitions. The nodes with the highest priorities are in the smaller one."""
    cluster, small, large = halves
    for node in cluster.nodes:
        wait_for(node.quorate, f"corosync on {node.name} says quorate")
    await_settled(cluster, large[0], large)
    for node in small:
        [line] = wait_for(lambda node=node: noted(node, "quorum-not-enough"), f"{node.name} says why it does nothing")[:1]  # type: ignore[misc]
        assert "2 of 5" in line
    assert_stays(lambda: all(map(holds_nothing, small)), "nothing is held in the smaller part", 2)
    assert all(status(node)["master"] is None for node in small)
    told = small[0].cli("check", check=False)
    assert told.returncode == 1
    assert "expected_votes" in told.stdout
    cluster.heal()
    await_settled(cluster, small[0])  # a first master swaps no priorities, so the first in rank takes over when it joins
    first, highest = large[0].nodeid, small[0].nodeid
    assert service_changes(cluster) == [("start", first), ("stop", first), ("start", highest)]


def test_a_corosync_that_is_restarted_with_a_sample_lets_no_vm_go_on(machine_can: None) -> None:
    """Alone, the node is quorate at once. VMs that were suspended must stay so until corosync runs with the cluster's file."""
    with vms(fencing={"agent": None}) as made:
        n1 = made.node(1)
        made.start("web", n1)
        real, n1.corosync_conf = n1.corosync_conf, SAMPLE
        n1.stop_corosync()
        made.witness.await_still("web")
        n1.start_corosync()
        wait_for(n1.quorate, "alone it is quorate")
        n1.corosync_conf = real
        wait_for(lambda: noted(n1, "corosync-foreign"), "it says whose corosync this is")
        assert_stays(
            lambda: not made.witness.running_on("web") and holds_nothing(n1), "the VM is suspended, and n1 has no duties", 3
        )
        seen = status(n1)
        assert seen["foreign"]
        assert not seen["quorate"]
        assert seen["master"] is None
        n1.stop_corosync()
        n1.start_corosync(restart="always", pull=True)  # the others may have a newer version by now
        made.runs_on("web", n1)
        assert made.witness.starts("web") == 1
        assert not status(n1)["foreign"]
