"""A network of libvirt is judged by what it is on each node."""

import json
from pathlib import Path

import pytest

from lab.cluster import Cluster
from lab.node import Node
from lab.stories import status
from lab.vm_stories import Vms, vms
from lab.vms.common import CALM, start_defined, with_devices
from lab.waiting import wait_for

CARD = "<interface type='{kind}'><source {kind}='{name}'/><model type='e1000'/><rom enabled='no'/></interface>"
BRIDGED = "<forward mode='bridge'/><bridge name='guests'/>"
ISOLATED = "<bridge name='virbr0'/>"
NAT = f"<forward/>{ISOLATED}<dns enable='no'/><ip address='192.168.122.1' prefix='24'/>"
HANGING_HOOK = "#!/bin/sh\n: >/run/hooked\nsleep 300\n"

pytestmark = pytest.mark.usefixtures("machine_can")


def wired(cluster: Cluster) -> None:
    """Give each node libvirt's networks, and a bridge with a cable."""
    for node in cluster.nodes:
        node.hypervisor.add_drivers("network")
        node.path("/var/lib/libvirt/dnsmasq").mkdir()
        cluster.ip(f"link add g{node.name} type veth peer name eth1 netns {node.init.pid}", f"link set g{node.name} up")
        node.ip("link add guests type bridge", "link set eth1 master guests up", "link set guests up")


CLUSTER = {"before": wired, "timers": CALM}


def define(node: Node, body: str) -> None:
    node.hypervisor.ask("net-destroy", "lan")
    node.path("/tmp/lan.xml").write_text(f"<network><name>lan</name>{body}</network>")
    node.hypervisor.virsh("net-create", "/tmp/lan.xml")


def start(made: Vms, node: Node, vm: str, kind: str = "network", name: str = "lan") -> None:
    start_defined(made, node, vm, with_devices(vm, CARD.format(kind=kind, name=name)))


def shown(node: Node, vm: str, text: str) -> None:
    wait_for(lambda: text in node.cli("vm", "show", vm).stdout, text)


def uplinks(node: Node) -> list[tuple]:
    return [(each["node"], each["device"], each["vms"]) for each in status(node)["health"]["uplinks"]]


def checked(node: Node) -> list[str]:
    found = json.loads(node.cli("check", "--json", check=False, timeout=300).stdout)
    return [each["level"] for each in found if each["topic"] == "networks"]


def test_a_network_counts_as_its_device(made: Vms) -> None:
    n1, n2, n3 = made.cluster.nodes
    for node in made.on:
        define(node, BRIDGED)
    start(made, n3, "web")
    shown(n1, "web", "network lan uses guests on n1, n2 and n3")
    made.cluster.ip("link set gn3 down")
    wait_for(lambda: uplinks(n2) == [(3, "guests", ["web"])], "web is cut off")
    made.cluster.ip("link set gn3 up")

    define(n1, "<forward mode='bridge'><interface dev='eth9'/></forward>")
    shown(n2, "web", "on n1 without an active network lan")
    n1.ip("link del guests")
    define(n1, "<forward mode='bridge'><interface dev='eth1'/></forward>")
    made.cluster.ip("link set gn1 down")
    wait_for(lambda: uplinks(n2) == [(1, "eth1", [])], "the card of n1 has no carrier")
    n1.hypervisor.virsh("net-destroy", "lan")
    made.cluster.ip("link set gn1 up")
    n1.ip("link add guests type bridge", "link set eth1 master guests up", "link set guests up")


def test_a_network_that_ends_at_the_host_is_named(made: Vms) -> None:
    n1, n2, n3 = made.cluster.nodes
    for node in made.on:
        define(node, NAT)
    start(made, n3, "app")
    start(made, n3, "db")
    named = "network lan ends at the host (NAT on n1, n2 and n3)"
    shown(n1, "app", named)
    for words in ("plan --lose n3", "plan --any 1", "drain n3 --dry-run"):
        said = n1.cli(*words.split()).stdout
        assert named in said
        assert "`corolistener vm set app db --together GROUP`, or use a bridge" in said
    assert checked(n1) == ["warning"]
    assert "network" not in str(status(n1)["health"]["findings"])
    n1.cli("vm", "set", "app", "db", "--together", "shop")
    assert checked(n1) == ["note"]

    define(n2, ISOLATED)
    shown(n1, "app", "(isolated on n2)")
    n1.ip("link set eth1 master virbr0")
    start(made, n3, "old", "bridge", "virbr0")
    shown(n1, "old", "bridge virbr0 ends at the host (NAT on n3)")
    shown(n1, "app", "network lan uses virbr0 on n1")
    n1.ip("link set eth1 master guests")


def test_a_network_whose_start_hangs_keeps_no_other_vm_down() -> None:
    def hooked(cluster: Cluster) -> None:
        wired(cluster)
        hook = cluster.node(1).path("/etc/libvirt/hooks/network")
        hook.parent.mkdir(exist_ok=True)
        hook.write_text(HANGING_HOOK)
        hook.chmod(0o755)

    with vms(2, before=hooked, timers=CALM) as made:
        n1, n2 = made.cluster.nodes
        n1.path("/tmp/lan.xml").write_text("<network><name>lan</name></network>")
        n1.popen(["virsh", "net-create", "/tmp/lan.xml"])
        wait_for(n1.path("/run/hooked").exists, "the hook runs")
        start(made, n2, "web", "bridge", "guests")
        wait_for(lambda: "not-known-yet" not in n2.cli("plan", "--lose", "n2", "--json", check=False).stdout, "n1 answers", 60)
        n2.cli("vm", "migrate", "web")
        made.runs_on("web", n1)


@pytest.mark.skipif(not Path("/proc/sys/net/bridge").exists(), reason="this kernel lacks br_netfilter")
def test_a_host_whose_firewall_drops_a_bridges_packets_gets_no_vm_on_it() -> None:
    def filtered(cluster: Cluster) -> None:
        wired(cluster)
        for node in cluster.nodes[:2]:
            node.run(["sh", "-ec", "echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables; iptables -P FORWARD DROP"])

    def blocked() -> list[int]:
        return [each["node"] for each in status(n2)["health"]["firewalls"] if each["certain"]]

    mend = "iptables -I FORWARD -i guests -o guests -j ACCEPT"
    with vms(before=filtered, timers=CALM) as made:
        _, n2, n3 = made.cluster.nodes
        for node in made.on:
            define(node, BRIDGED)
        start(made, n3, "web")
        wait_for(lambda: blocked() == [1, 2], "both firewalls are reported")
        assert mend in n3.cli("status", check=False).stdout
        assert mend in n3.cli("vm", "migrate", "web", "--to", "n1", check=False).stderr
        n2.run(mend.split())
        wait_for(lambda: blocked() == [1], "the rule of n2 is noticed")
        n3.cli("vm", "migrate", "web")
        made.runs_on("web", n2)
