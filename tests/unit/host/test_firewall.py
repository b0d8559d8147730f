"""Verdicts about rule sets. tests/lab/install/test_bridge_firewalls.py compares some with real packets."""

import pytest

from corolistener.core.model.vm import Network
from corolistener.host.firewall import Block, RuleSets, judge_bridge

DOCKER = """\
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A FORWARD -i docker0 -o docker0 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 80 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o docker0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-1 -j RETURN
-A DOCKER-ISOLATION-STAGE-2 -o docker0 -j DROP
-A DOCKER-ISOLATION-STAGE-2 -j RETURN
{}
-A DOCKER-USER -j RETURN
"""
MEND = "iptables -I DOCKER-USER -i vmbr0 -o vmbr0 -j ACCEPT"
BLOCKED = Block(MEND, is_certain=True)
DOUBTFUL = Block(MEND, is_certain=False)


@pytest.mark.parametrize(
    ("rule", "verdict"),
    [
        ("", BLOCKED),
        ("-A DOCKER-USER -i vmbr1 -o vmbr1 -j ACCEPT", BLOCKED),
        ("-A DOCKER-USER ! -i vmbr0 -j ACCEPT", BLOCKED),
        ("-A DOCKER-USER -p icmp -j ACCEPT", BLOCKED),
        ("-A DOCKER-USER -j LOG", BLOCKED),
        ("-A DOCKER-USER -i vmbr0 -o vmbr0 -j ACCEPT", None),
        ('-A DOCKER-USER -i vmbr+ -m comment --comment "-j DROP" -j ACCEPT', None),
        ("-A FORWARD -m physdev --physdev-is-bridged -j ACCEPT", None),
        ("-A DOCKER-USER -s 192.0.2.0/24 -j ACCEPT", DOUBTFUL),
        ("-A DOCKER-USER -m set --match-set guests src -j ACCEPT", DOUBTFUL),
        ("-A DOCKER-USER -j NFQUEUE --queue-num 0", DOUBTFUL),
    ],
)
def test_dockers_rules_with_one_of_the_owner(rule, verdict):
    assert judge_bridge(RuleSets({"iptables": DOCKER.format(rule)}), "vmbr0") == verdict


@pytest.mark.parametrize("saved", ["", ":FORWARD ACCEPT [0:0]\n-A FORWARD -s 203.0.113.7/32 -j DROP\n"])
def test_a_firewall_that_accepts_by_default_is_no_problem(saved):
    assert judge_bridge(RuleSets({"iptables": saved}), "vmbr0") is None


def test_a_verdict_map_of_nftables_leaves_doubt():
    place = {"family": "inet", "table": "own"}
    chain = {"chain": place | {"name": "out", "hook": "forward", "policy": "drop"}}
    by_map = {"rule": place | {"chain": "out", "expr": [{"vmap": {"key": {"meta": {"key": "iifname"}}, "data": "@zones"}}]}}
    assert judge_bridge(RuleSets(nftables=[chain]), "vmbr0").is_certain
    assert not judge_bridge(RuleSets(nftables=[chain, by_map]), "vmbr0").is_certain


def test_only_a_bridge_with_an_uplink_is_certainly_blocked(monkeypatch):
    """libvirt's own bridge is left out, and a bridge behind a network counts."""
    networks = pytest.importorskip("corolistener.effects.vm.devices.networks")
    monkeypatch.setattr(networks.firewall, "find_blocks", lambda bridges: dict.fromkeys(bridges, BLOCKED))
    monkeypatch.setattr(networks, "_has_uplink", lambda bridge: bridge != "routed")
    known = [Network("bridge virbr0", local="nat"), Network("network lan", ("br0",))]
    found = networks.find_blocked_bridges(["bridge virbr0", "bridge routed", "bridge vmbr0", "network lan"], known)
    assert {each.bridge: each.is_certain for each in found} == {"br0": True, "routed": False, "vmbr0": True}
