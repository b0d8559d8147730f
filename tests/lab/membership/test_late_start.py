"""What a daemon needs may come later than the daemon: it waits, and does not end for good."""

from lab.cluster import wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, PATIENT, await_settled, noted, status


def test_a_file_and_an_address_that_come_late(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings={"fencing": PATIENT}, **CALM)
    n1, n3 = cluster.node(1), cluster.node(3)
    await_settled(cluster, n1)
    n3.stop_daemon()
    n3.stop_corosync()

    conf = n3.corosync_conf
    n3.path("/etc/corosync/corosync.conf").unlink()
    n3.ip(f"addr del {n3.address}/24 dev vmbr0")
    n3.start_daemon()
    wait_for(lambda: any("No such file" in line for line in noted(n3, "start-waits")), "it waits for corosync.conf")
    n3.corosync_conf = conf
    wait_for(lambda: any("no address of this" in line for line in noted(n3, "start-waits")), "it waits for the address")
    assert not n3.exits("daemon")

    n3.ip(f"addr add {n3.address}/24 dev vmbr0")
    n3.start_corosync(wait=True)
    wait_for(lambda: status(n3).get("quorate"), "the same process works")
    assert not n3.exits("daemon")
    await_settled(cluster, n1)

    waits = noted(n3, "start-waits")
    n3.stop_daemon()
    n3.ip(f"addr del {n3.address}/24 dev vmbr0")
    n3.start_daemon()
    wait_for(lambda: status(n3).get("node", {}).get("id") == 3, "a running corosync knows the node without its address")
    assert noted(n3, "start-waits") == waits
