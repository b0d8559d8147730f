"""A network of libvirt counts as what each member reports about it. Simulated clusters."""

from dataclasses import replace

import pytest

from corolistener.core.model.vm import BridgeBlock, Network
from corolistener.core.placement import inputs
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller
from corolistener.text import tolerance, vm_text
from corolistener.wire.control.layout import build_layout_answer

LAN = "network lan"


def cluster(nodes: str) -> Teller:
    teller = Teller()
    teller.play([f"nodes {nodes}", "vms agents", "boot", "settle", "vm create a on n1 needs=network:lan", "settle"])
    return teller


def core(teller: Teller, node: int = 1):
    return teller.w.daemons[NodeId(node)].pump.core


def report(teller: Teller, *networks: Network) -> None:
    """Give the first network to n1, the second to n2, and so on."""
    for node, network in enumerate(networks, 1):
        vms = teller.w.daemons[NodeId(node)].config.vms
        teller.w.reconfigure_daemon(NodeId(node), vms=replace(vms, capacity=replace(vms.capacity, networks=(network,))))
    teller.play(["advance 1s"])


def plan(teller: Teller, lost: int = 1) -> dict:
    return core(teller).forecast_placements(frozenset([lost]), False)


def test_each_node_has_its_own_devices_behind_the_name() -> None:
    teller = cluster("3")
    teller.play(["fault uplink-lost n2 eth2", "fault uplink-lost n3 eth2"])
    report(teller, Network(LAN, ("br0",)), Network(LAN, ("eth1", "eth2")), Network(LAN, ("br0",)))
    assert [each["to"] for each in plan(teller)["placements"]] == [3]
    report(teller, Network(LAN, ("br0",)), Network(LAN, ("eth1",)), Network(LAN, ("eth2",)))
    assert [each["to"] for each in plan(teller)["placements"]] == [2]


def test_a_network_that_ends_at_the_target_is_named_and_forbids_nothing() -> None:
    teller = cluster("2 two_node")
    report(teller, Network(LAN, ("br0",)), Network(LAN, local="nat"))
    planned = plan(teller)
    assert (planned["gaps"], planned["owed"]) == ([], [])
    assert [(each["nodes"], each["vms"]) for each in planned["local_networks"]] == [([2], ["a"])]
    assert plan(teller, lost=2)["local_networks"] == []
    *_, named, verdict = tolerance.report_lines(tolerance.evaluate_losses(build_layout_answer(core(teller)), 1), {2: "n2"})
    assert named.startswith("network lan ends at the host (NAT on n2)")
    assert verdict.startswith("yes: ")


def test_the_devices_are_the_public_link_even_if_libvirt_answers_late() -> None:
    teller = cluster("2 two_node no-cloud")
    teller.play(["fault uplink-lost n2 eth1", "advance 1s"])
    report(teller, Network(LAN, ("eth1",)), Network(LAN, ("eth1", "eth2")))
    assert not core(teller, 2).state.uplink.dead
    report(teller, Network(LAN, ("eth1",)), Network(LAN, ("eth1",)))
    assert core(teller, 2).state.uplink.dead
    assert [each["why"] for each in plan(teller)["gaps"]] == ["link-dead"]


def test_the_remedy_takes_no_name_for_an_option() -> None:
    found = {"need": LAN, "local": "nat", "nodes": [1], "count": 2, "vms": ["-a", "b c"], "together": False}
    assert "`corolistener vm set --together GROUP -- -a 'b c'`" in vm_text.local_network_warning(found, {})


def test_a_running_vm_keeps_no_other_off_a_bridge_without_its_card() -> None:
    teller = Teller()
    teller.play(["nodes 3", "vms agents storage-timeout=10s", "boot", "settle"])
    teller.play(["vm create a on n1 needs=bridge:lan", "vm create b on n1 needs=bridge:lan", "settle"])
    teller.play(["order n1 maintenance n3", "order n1 stop b", "advance 5s"])
    teller.play(["fault card-missing n2 lan", "fault storage-hangs n1", "advance 30s", "order n1 start b", "advance 30s"])
    a, b = teller.play(["show vms"])
    assert "runs on n1" in a
    assert "runs on n2" in b


def test_a_lost_vm_starts_when_a_bridge_lacks_only_its_card() -> None:
    """The node lacks the same need before and after, so only the last resort changes."""
    teller = Teller()
    teller.play(["nodes 3", "vms agents memory=1G,8G,8G", "boot", "settle", "vm create a on n3 memory=4G needs=bridge:lan"])
    teller.play(["settle", "fault uplink-lost n2 lan", "kill n3", "advance 30s"])
    assert "no instance" in teller.play(["show vms"])[0]
    teller.play(["fault card-missing n2 lan", "fault-ends uplink-lost n2", "advance 5s"])
    assert "runs on n2" in teller.play(["show vms"])[0]


def block(teller: Teller, node: int, *blocks: BridgeBlock) -> None:
    vms = teller.w.daemons[NodeId(node)].config.vms
    capacity = replace(vms.capacity, networks=(Network(LAN, ("br0",)),), firewall=blocks)
    teller.w.reconfigure_daemon(NodeId(node), vms=replace(vms, capacity=capacity))
    teller.play(["advance 1s"])


@pytest.mark.parametrize(("is_certain", "target"), [(True, 3), (False, 2)])
def test_only_a_certain_block_of_the_firewall_keeps_a_vm_away(is_certain: bool, target: int) -> None:
    teller = cluster("3")
    block(teller, 2, BridgeBlock("br0", "mend", is_certain))
    teller.play(["kill n1", "advance 30s"])
    assert f"runs on n{target}" in teller.play(["show vms"])[0]


def test_a_vm_waits_for_the_rule_that_the_plan_has_named() -> None:
    teller = cluster("3")
    block(teller, 2, BridgeBlock("br0", "mend n2", True))
    block(teller, 3, BridgeBlock("br0", "mend n3", True))
    assert "the firewall of n3 drops the packets of br0 (`mend n3`" in str(plan(teller)["owed"])
    teller.play(["kill n1", "advance 30s"])
    assert "no instance" in teller.play(["show vms"])[0]
    block(teller, 3)
    teller.play(["advance 5s"])
    assert "runs on n3" in teller.play(["show vms"])[0]


def test_a_firewall_affects_only_placement() -> None:
    teller = cluster("3")
    block(teller, 1, BridgeBlock("br0", "mend", True))
    teller.play(["advance 60s", "order n1 stop a", "advance 10s", "order n1 start a", "advance 10s"])
    assert "runs on n1" in teller.play(["show vms"])[0]
    state = core(teller).state
    assert state.role.acting
    assert not state.uplink.dead
    vm = state.replica.ledger.placements["a"].vm
    assert "`mend`" in inputs.why_vm_does_not_fit(state, vm, NodeId(1))
    assert not inputs.why_vm_does_not_fit(state, vm, NodeId(1), there=True)
