"""The five-node example of "cman 2.00 and OpenAIS": nodes 2 and 3 return from a partition with VMs that they cannot destroy.

Only nodes 1 to 3 have a hypervisor, because libvirt takes long to start.
"""

import json
import re
import signal
from collections.abc import Iterator

import pytest

from lab.clients.test_client import a_disallowed_node_has_no_ports
from lab.cluster import Cluster, Node, in_parallel
from lab.membership.test_votes import column
from lab.stories import QUICK as TIMERS
from lab.stories import assert_refused, await_settled, noted
from lab.vm_stories import QUICK, cared_for, settings
from lab.waiting import wait_for


def configure(node: Node, disallowed: str) -> None:
    fencing = {"agent": None, "watchdog_timeout_ms": 600_000, "reconcile_ms": 1000, "disallowed": disallowed}
    vms = {} if node.nodeid <= 3 else {"uri": None}
    node.write_settings(**settings((), QUICK, fencing=fencing, vms=vms, cluster={"on_takeover": "keep"}))


def homes(node: Node) -> dict[str, int]:
    return {vm["name"]: vm["node"] for vm in json.loads(node.cli("vm", "list", "--json").stdout)["vms"]}


@pytest.fixture
def five(machine_can: None) -> Iterator[Cluster]:
    """Five nodes with the VMs web on node 1 and db on node 3."""
    with Cluster(5, hypervisor=True, **TIMERS) as cluster, cluster.vm_witness() as witness:
        in_parallel(lambda node: node.hypervisor.start(), cluster.nodes[:3])
        for name, node in (("web", cluster.node(1)), ("db", cluster.node(3))):
            cluster.storage.create_image(name)
            node.hypervisor.define(name)
            node.hypervisor.virsh("start", name)
            witness.await_running(name, node)
        for node in cluster.nodes:
            configure(node, "hold")
        cluster.start_corosync()
        cluster.start_daemons()
        cared_for(cluster.nodes[:3], "web", "db")
        wait_for(lambda: noted(cluster.node(2), "hypervisor-connected"), "node 2 can take VMs")
        await_settled(cluster, cluster.node(1))
        yield cluster
        witness.assert_never_twice()


def vms_are_a_veto_unless_they_are_moved(node: Node) -> None:
    """The staged shutdown of a node with a VM. It is here so that no other test must start hypervisors for it."""
    assert "Could not shutdown" in node.run(["corosync-cfgtool", "-H"], check=False).stderr
    wait_for(lambda: "managed VMs are here (web)" in "".join(noted(node, "shutdown-cancelled")), "the daemon has voted no")
    assert node.cli("leave", timeout=300).stdout.endswith("corolistener and corosync have ended\n")
    assert not node.hypervisor.processes()
    wait_for(lambda: node.pid("daemon") is None and node.pid("corosync") is None, "both processes are gone")
    node.start_corosync()
    node.start_daemon()
    await_settled(node.cluster, node)


def test_all_five_nodes_have_one_verdict(five: Cluster) -> None:
    """With cman each side called the other side disallowed. Here the operator removes node 2, and the master node 3."""
    n1, n2, n3, n4, n5 = five.nodes
    vms_are_a_veto_unless_they_are_moved(n1)
    assert homes(n1) == {"web": 2, "db": 3}

    five.split([n2, n3])
    wait_for(lambda: noted(n2, "vm-suspended") and noted(n3, "vm-suspended"), "the minority has suspended its VMs")
    wait_for(lambda: column(n1, "type") == "MXXMM", "the majority goes on")
    for node in (n2, n3):
        node.hypervisor.pause()
        n1.cli("fence", "--confirm", node.name)
    wait_for(lambda: set(homes(n1).values()) == {1}, "the VMs belong elsewhere")
    five.heal()

    wait_for(lambda: all(column(node, "type") == "MddMM" for node in five.nodes), "all see the same two nodes")
    a_disallowed_node_has_no_ports(n2, n5)
    (table,) = {node.cli("nodes").stdout for node in five.nodes}
    print(table)
    assert table.startswith("NOTE: There are 2 disallowed nodes.\n")
    rings = [int(ring) for ring in re.findall(r"(?m)^ +\d +[Md] +(\d+)   \d{4}-", table)]
    assert min(rings[1:3]) > max(rings[0], *rings[3:])
    for words in (("expected", "5"), ("votes", "2")):
        assert "while a node is disallowed (n2, n3)" in assert_refused(n4, *words)
    left = n4.cli("leave", "--remove", "--force", check=False)
    warning, refusal = left.stderr.splitlines()
    assert (left.returncode, "ends the quorum" in warning, "while a node is disallowed (n2, n3)" in refusal) == (1, True, True)
    for node in (n2, n5):
        assert "it has outdated VMs and is not removed automatically" in node.cli("status").stdout

    n5.cli("kill", "n2")
    wait_for(lambda: column(n1, "type") == "MXdMM", "the operator has removed one")
    configure(n1, "kill")
    n1.send("daemon", signal.SIGHUP)
    wait_for(lambda: "cannot put its VMs in order" in n3.output("corosync"), "the master removes the other")
    wait_for(lambda: column(n4, "type") == "MXXMM", "three members are left")
