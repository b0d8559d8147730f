"""A master that cannot write what a master must write is replaced by another node: safety rule 17."""

from lab import beats
from lab.cluster import SEED, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, await_settled, everything, noted, obstacles
from lab.texts import CLOUD_IP

READ_ONLY = "mount --rbind {0} {0}; mount -o remount,ro,bind {0}"
LOCKS = "/tmp"
STATE = "/var/lib/corolistener"


def test_no_node_with_a_read_only_directory_stays_or_becomes_master(make_cluster: MakeCluster) -> None:
    """The master cannot write its locks, and n8 cannot write its state."""
    cluster = make_cluster(settings=FENCING, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    await_settled(cluster, n4)
    n4.run(["sh", "-ec", READ_ONLY.format(LOCKS)])
    n8.run(["sh", "-ec", READ_ONLY.format(STATE)])
    assert LOCKS in wait_for(lambda: noted(n2, "unable", node=4), "n4 reports that it cannot serve")[-1]
    assert STATE in wait_for(lambda: noted(n2, "unable", node=8), "n8 reports that it cannot serve")[-1]
    wait_for(lambda: "cannot-serve" in obstacles(n2, n8), "n8 is not eligible")
    wait_for(lambda: everything(n2), "n2 serves")
    wait_for(lambda: not n4.service_running() and not n4.holds(CLOUD_IP), "n4 has let go")
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
