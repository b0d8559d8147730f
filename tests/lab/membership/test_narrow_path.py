"""A port whose MTU is reduced: long messages still arrive."""

import hashlib

from lab.cluster import wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, await_settled, conf_bytes, noted, put, status
from lab.texts import encrypted_conf

MTU = 1000


def remarks(size: int) -> bytes:
    """Return comment lines of about `size` bytes that can hardly be compressed."""
    words = (hashlib.sha256(b"%d" % number).hexdigest() for number in range(size // 67))
    return "".join(f"# {word}\n" for word in words).encode()


def test_a_long_push_where_a_port_has_become_narrow(make_cluster: MakeCluster) -> None:
    """corosync measures the paths every 30 s. Until then it loses every packet that is too large, and its ring waits."""
    cluster = make_cluster(daemons=True, conf=encrypted_conf, settings=FENCING, **CALM)
    n1, n2, _ = cluster.nodes
    await_settled(cluster, n1)
    measured = [f"host: {other.nodeid}" for other in cluster.others(n1)]
    wait_for(lambda: all(told_mtu(n1.output("corosync"), host) for host in measured), "corosync has measured the paths", 120)

    cluster.ip(f"link set {n1.name} mtu {MTU}")
    done = n2.cli("config", "push", put(n2, conf_bytes(n2) + remarks(5000)), timeout=120)
    assert "version 2 is in force, stored by 3 of 3 members" in done.stdout
    assert len(conf_bytes(n1)) > 5000
    for node in cluster.nodes:
        assert noted(node, "lease-ended") == []
        assert status(node)["master"] == n1.nodeid
    assert cluster.unrest() == []
    await_settled(cluster, n1)


def told_mtu(text: str, host: str) -> bool:
    """Return whether corosync has logged the MTU that it measured for the paths to this host."""
    return any("PMTUD link change" in line and host in line for line in text.splitlines())
