"""Which devices do not reach the network, for the usual layouts of a hypervisor. tests/lab has real devices."""

from dataclasses import replace

import pytest

from corolistener.effects.addresses.links import Link
from corolistener.effects.addresses.uplinks import Topology


def link(index: int, name: str, kind: str = "", master: int = 0, parent: int = 0) -> Link:
    return Link(index, name, b"", True, True, kind, master, parent)


HOST = (
    *(link(1, "eno1", master=3), link(2, "eno2", master=3), link(3, "bond0", "bond")),
    *(link(4, "bond0.7", "vlan", master=5, parent=3), link(5, "vmbr7", "bridge"), link(6, "vnet0", "tun", master=5)),
    *(link(7, "eno3", master=8), link(8, "vmbr0", "bridge"), link(9, "vif3.0", master=8), link(10, "ct0", "veth", master=8)),
    *(link(11, "virbr0", "bridge"), link(12, "vnet1", "tun", master=11)),
)
BOTH = "eno1 has no carrier, eno2 has no carrier"


@pytest.mark.parametrize(
    ("dead", "faults"),
    [
        ("", {}),
        ("eno1", {}),
        ("eno1 eno2", {"vmbr7": BOTH, "bond0": BOTH}),
        ("eno3", {"vmbr0": "eno3 has no carrier"}),
        ("vnet0 vif3.0 ct0 vnet1 virbr0", {}),
    ],
)
def test_only_the_way_out_counts(dead: str, faults: dict[str, str]) -> None:
    assert Topology(replace(each, running=each.name not in dead.split()) for each in HOST).faults_of_used_devices() == faults


@pytest.mark.parametrize(
    ("missing", "cardless"),
    [
        ("", ("virbr0",)),
        ("eno1", ("virbr0",)),
        ("eno1 eno2", ("virbr0", "vmbr7")),
        ("bond0.7", ("virbr0", "vmbr7")),
        ("eno3 ct0", ("virbr0", "vmbr0")),
    ],
)
def test_bridges_that_boot_without_a_card(missing: str, cardless: tuple[str, ...]) -> None:
    topology = Topology(each for each in HOST if each.name not in missing.split())
    assert topology.bridge_names(wired=False) == cardless
    assert set(topology.bridge_names(wired=True)) == {"virbr0", "vmbr0", "vmbr7"}.difference(cardless)


def test_a_container_is_no_card() -> None:
    assert Topology([link(1, "br0", "bridge"), link(2, "veth1a2b", "veth", master=1)]).bridge_names(wired=True) == ()


def test_an_uplink_that_was_removed_is_missed() -> None:
    without = [each for each in HOST if each.name not in ("eno3", "ct0")]
    assert Topology(without).faults_of_used_devices() == {}
    assert Topology(without, Topology(HOST).connected).faults_of_used_devices() == {"vmbr0": "vmbr0 has lost its uplink"}
