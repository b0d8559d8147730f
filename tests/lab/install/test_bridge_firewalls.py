"""Real firewalls with br_netfilter. The verdict about their rules must agree with a connection through the bridge."""

import json
from pathlib import Path

import pytest

from corolistener.host import firewall

BRIDGE = "ip link add vmbr1 up type bridge forward_delay 0; echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables"
GUEST = """
    ip netns add g{0}
    ip link add port{0} master vmbr1 up type veth peer name eth0 netns g{0}
    nsenter --net=/run/netns/g{0} sh -ec 'ip link set eth0 up; ip address add 198.51.100.{0}/24 dev eth0'
"""
PROBE = "import socket; socket.create_connection(('198.51.100.2', 80), 3)"
FIREWALLS = {
    "iptables-nft": "iptables -P FORWARD DROP",
    "iptables-legacy": "iptables-legacy -A FORWARD -j REJECT --reject-with icmp-host-prohibited",
    "nftables": "nft 'add table inet own; add chain inet own out { type filter hook forward priority 0; policy drop; }'",
    "ufw": "ufw --force enable",
    "firewalld": "systemctl start firewalld; firewall-cmd --reload",  # the start returns before the rules are loaded
}


def passes(host):
    done = host.run(["nsenter", "--net=/run/netns/g1", "python3", "-c", PROBE], check=False)
    return "ConnectionRefusedError" in done.stderr


def rule_sets(host):
    programs = ("iptables", "iptables-legacy")
    saved = {each: host.run([f"{each}-save", "-t", "filter"], check=False).stdout for each in programs}
    return firewall.RuleSets(saved, json.loads(host.run(["nft", "--json", "--terse", "list", "ruleset"]).stdout)["nftables"])


def bridged_host(rack):
    (host,) = rack.add_hosts(1, "firewalls")
    host.run(["systemctl", "disable", "--now", "firewalld"])
    host.run(["nft", "flush", "ruleset"])  # firewalld leaves rules if it is stopped while it starts
    host.run(["sh", "-ec", BRIDGE + GUEST.format(1) + GUEST.format(2)])
    return host


@pytest.mark.skipif(not Path("/proc/sys/net/bridge").exists(), reason="this kernel lacks br_netfilter")
@pytest.mark.parametrize("name", FIREWALLS)
def test_a_block_is_found_and_its_command_ends_it(rack, name):
    host = bridged_host(rack)
    assert passes(host)
    assert firewall.judge_bridge(rule_sets(host), "vmbr1") is None
    host.run(["sh", "-ec", FIREWALLS[name]])
    assert not passes(host)
    block = firewall.judge_bridge(rule_sets(host), "vmbr1")
    assert block.is_certain
    host.run(["sh", "-ec", block.command])
    assert passes(host)
    assert firewall.judge_bridge(rule_sets(host), "vmbr1") is None
