"""`config qdevice`: two nodes that `init` and `join` made get a real quorum device, and lose it again."""

from lab import qdevice
from lab.cluster import wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import ended, founded, fresh, typed
from lab.pairs import survivable
from lab.stories import everything, in_force, master_is, noted, refused, settled, status


def test_two_fresh_nodes_get_a_quorum_device(make_cluster: MakeCluster) -> None:
    n1, n2 = fresh(make_cluster, 2)
    cluster = n1.cluster
    words, token = founded(n1)
    with typed(n2, *words, token=token) as running:
        assert "corolistener config qdevice" in ended(n2, running), "`join` says what is missing"
    assert not [line for node in cluster.nodes for line in noted(node, "ledger-waits")]
    assert not survivable(n2, n1)

    device, add = qdevice.Qnetd(cluster, at_boot=False), ("config", "qdevice", qdevice.ADDRESS)
    assert "corosync-qdevice-net-certutil" in refused(n2, *add)
    assert "does corosync-qnetd run there?" in refused(n2, *add, "--no-tls", "--port", "5404")
    assert "must run on another machine" in refused(n2, "config", "qdevice", n1.address)
    assert "systemctl restart corosync-qdevice" in n2.cli(*add, "--no-tls").stdout
    in_force(cluster, n2.config_version())
    for node in (n1, n2):
        assert "the quorum device does not vote" in n1.cli("plan", "--lose", "n1", check=False).stdout
        qdevice.start(node)
        node.at_boot.append(qdevice.start)
        device.await_votes(node)
    wait_for(lambda: survivable(n1, n1) and survivable(n1, n2), "either node could be lost")
    assert status(n1)["lease"]["ms_left"] < 10_000

    n1.power_off()  # within the time in which other changes are rolled back
    master_is(cluster, n2)
    assert "model: net" in n2.corosync_conf
    assert "first start or remove n1" in refused(n2, "config", "qdevice", "--remove")
    n1.power_on(start=True)
    settled(cluster, n2)

    device.stop()
    wait_for(lambda: "the quorum device does not vote" in n2.cli("check", check=False).stdout, "`check` misses the device")
    assert everything(n2)
    n2.cli("config", "qdevice", "--remove")
    assert b"two_node: 1" in in_force(cluster, n2.config_version())
    for node in (n1, n2):
        node.stop("qdevice")
    n2.stop_daemon()
    n2.power_off()
    master_is(cluster, n1)
