"""`config qdevice`: two nodes that `init` and `join` made get a real quorum device, and lose it again."""

from lab import qdevice
from lab.cluster import wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import ended, founded, fresh, typed
from lab.pairs import survivable
from lab.stories import everything, in_force, master_is, noted, refused, settled, status


def test_two_fresh_nodes_get_a_quorum_device(make_cluster: MakeCluster) -> None:
    n2, n3 = fresh(make_cluster, 2)
    cluster = n2.cluster
    words, token = founded(n2)
    with typed(n3, *words, token=token) as running:
        assert "corolistener config qdevice" in ended(n3, running), "`join` says what is missing"
    assert not [line for node in cluster.nodes for line in noted(node, "ledger-waits")]
    assert not survivable(n3, n2)

    device, add = qdevice.Qnetd(cluster, at_boot=False), ("config", "qdevice", qdevice.ADDRESS)
    assert "corosync-qdevice-net-certutil" in refused(n3, *add)
    assert "does corosync-qnetd run there?" in refused(n3, *add, "--no-tls", "--port", "5404")
    assert "must run on another machine" in refused(n3, "config", "qdevice", n2.address)
    assert "systemctl restart corosync-qdevice" in n3.cli(*add, "--no-tls").stdout
    in_force(cluster, n3.config_version())
    for node in (n2, n3):
        assert "the quorum device does not vote" in n2.cli("plan", "--lose", "n2", check=False).stdout
        qdevice.start(node)
        node.at_boot.append(qdevice.start)
        device.await_votes(node)
    wait_for(lambda: survivable(n2, n2) and survivable(n2, n3), "either node could be lost")
    assert status(n2)["lease"]["ms_left"] < 10_000

    n2.power_off()  # within the time in which other changes are rolled back
    master_is(cluster, n3)
    assert "model: net" in n3.corosync_conf
    assert "first start or remove n2" in refused(n3, "config", "qdevice", "--remove")
    n2.power_on(start=True)
    settled(cluster, n3)

    device.stop()
    wait_for(lambda: "the quorum device does not vote" in n3.cli("check", check=False).stdout, "`check` misses the device")
    assert everything(n3)
    n3.cli("config", "qdevice", "--remove")
    assert b"two_node: 1" in in_force(cluster, n3.config_version())
    for node in (n2, n3):
        node.stop("qdevice")
    n3.stop_daemon()
    n3.power_off()
    master_is(cluster, n2)
