"""Operator requests about VMs and nodes between real daemons: sent to any node, decided by the master, visible on all."""

import json
from collections.abc import Iterator

import pytest

from lab.cluster import SEED, Cluster, Node, wait_for
from lab.conftest import raise_cluster
from lab.stories import CALM, FENCING, PATIENT, assert_refused, await_settled


@pytest.fixture(scope="module")
def cluster(machine_can: None) -> Iterator[Cluster]:
    """VMmanager's sample with n4 as master. Maintenance of nodes needs no hypervisor."""
    made = raise_cluster(True, True, settings={"fencing": FENCING["fencing"] | PATIENT}, **CALM, **SEED)
    try:
        await_settled(made, made.node(4))
        yield made
    finally:
        made.down()


def maintenance(node: Node) -> list[int]:
    """Return the nodes in maintenance, according to this node."""
    carriers = json.loads(node.cli("status", "--json").stdout)["vms"]["nodes"]
    return [each["id"] for each in carriers if each["maintenance"] is not None]


def test_maintenance_is_ordered_anywhere_and_known_everywhere(cluster: Cluster) -> None:
    n2, n4, n8 = (cluster.node(node) for node in (2, 4, 8))
    done = n8.cli("maintenance", "2", "on")
    assert (done.stdout.endswith("is in maintenance, and safe to switch off; it is given no VMs\n"), done.stderr) == (True, "")
    for node in (n2, n4, n8):
        wait_for(lambda node=node: maintenance(node) == [2], f"{node.name} knows it")  # type: ignore[misc]
        assert "safe to switch off: requested by root (uid 0) at node 8" in node.cli("status").stdout
    n4.kill_daemon()
    wait_for(lambda: n4.pid("daemon") is None, "the daemon is gone")
    n4.start_daemon()
    await_settled(cluster, n4)
    assert maintenance(n4) == [2], "it is in the ledger"
    assert n4.cli("maintenance", "2", "off").stdout.endswith("is given VMs again\n")
    assert "is not in maintenance" in assert_refused(n2, "maintenance", "2", "off")
    assert n2.cli("drain", "8").stdout.endswith("is drained, and safe to switch off\n")
    n2.cli("maintenance", "8", "off")


def test_what_there_is_not_is_refused_by_the_master_in_one_line(cluster: Cluster) -> None:
    n8 = cluster.node(8)
    assert n8.cli("vm", "list").stdout == "name  host  state  memory  protected\n"
    assert "no VM is named 'web'" in assert_refused(n8, "vm", "start", "web")
    assert "is here: only a node that is lost is fenced" in assert_refused(n8, "fence", "2")
    assert "no fence agent is configured for node 2" in assert_refused(n8, "fence", "--test", "2")
    assert "there is no node '9'" in assert_refused(n8, "maintenance", "9", "on")
    assert n8.cli("plan", "--lose", "2").stdout.endswith("nothing would happen: no VM runs there\n")
