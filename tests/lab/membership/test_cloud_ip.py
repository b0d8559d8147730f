"""The cloud IP on real nodes: another program removes it, the settings change it, and it moves as an IPv6 address."""

import signal

from lab.cluster import CLOUD_IP, CLOUD_IP6, SEED, Cluster, Node, assert_stays, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, await_settled, everything, noted


def up(make_cluster: MakeCluster, **settings: dict[str, object]) -> Cluster:
    return make_cluster(daemons=True, settings={**FENCING, **settings}, **CALM, **SEED)


def test_only_good_settings_take_the_address_away(make_cluster: MakeCluster) -> None:
    cluster = up(make_cluster)
    n4 = cluster.node(4)
    await_settled(cluster, n4)
    n4.ip(f"addr del {CLOUD_IP}/24 dev vmbr0")
    wait_for(lambda: noted(n4, "address-lost") and n4.holds(CLOUD_IP), "the master adds the address again")

    settings = n4.path("/etc/corolistener/corolistener.toml")
    good = settings.read_text()
    settings.write_text(good + "\n[clod]\nip = 3\n")
    hang_up(n4)
    refused = wait_for(lambda: noted(n4, "settings-kept"), "the bad file is refused with a note")
    assert "[clod]" in refused[0]
    assert_stays(lambda: everything(n4), "the master goes on", 1)
    other = CLOUD_IP.replace(".100", ".101")
    settings.write_text(good.replace(CLOUD_IP, other))
    hang_up(n4)
    wait_for(lambda: n4.holds(other) and not n4.holds(CLOUD_IP), "the new cloud IP is held, the old one is not")


def hang_up(node: Node) -> None:
    node.send("daemon", signal.SIGHUP)


def test_an_ipv6_cloud_ip(make_cluster: MakeCluster) -> None:
    """The address is held, announced by unsolicited neighbour advertisements, and moves with mastership."""
    cluster = up(make_cluster, cloud={"ip": CLOUD_IP6, "mask": "64"})
    n2, n4, n8 = cluster.nodes
    wait_for(lambda: everything(n4, CLOUD_IP6), "the master holds the IPv6 address")
    witness = cluster.witness()
    n4.stop_daemon()
    said = witness.wait(
        lambda fact: fact["kind"] == "na" and fact["address"] == CLOUD_IP6 and fact["mac"] == n2.mac,
        "the new master advertises",
    )
    assert said["override"]
    assert not said["solicited"]
    wait_for(lambda: everything(n2, CLOUD_IP6), "the next master holds it")
    assert not n8.holds(CLOUD_IP6)
