"""What each kind of libvirt network counts as. libvirt's test hypervisor writes the XML; tests/lab has real networks."""

import contextlib

import libvirt
import pytest

from corolistener.core.model.vm import Network
from corolistener.effects.vm.devices.networks import needs_with_missing_device, parse_network

OWN = "<bridge name='virbr77'/><ip address='192.0.2.1' prefix='24'/>"
CARDS = "<interface dev='eth1'/><interface dev='eth2'/>"


def read(body: str) -> list[Network]:
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        network = connection.networkDefineXML(f"<network><name>my lan</name>{body}</network>")
        xml = network.XMLDesc()
        network.undefine()
    return parse_network(xml)


@pytest.mark.parametrize(
    ("forward", "mode"),
    [
        ("", "isolated"),
        ("<forward/>", "nat"),
        ("<forward mode='nat' dev='eth1'/>", "nat"),
        ("<forward mode='route' dev='eth1'/>", "route"),
        ("<forward mode='open'/>", "open"),
    ],
)
def test_libvirts_own_bridge_ends_at_the_host(forward: str, mode: str) -> None:
    assert read(forward + OWN) == [Network("network my lan", local=mode), Network("bridge virbr77", local=mode)]


@pytest.mark.parametrize(
    ("body", "devices"),
    [
        ("<forward mode='bridge'/><bridge name='br0'/>", "br0"),
        ("<forward mode='bridge'/><bridge name='ovs0'/><virtualport type='openvswitch'/>", "ovs0"),
        ("<forward mode='bridge' dev='eth1'/>", "eth1"),
        *((f"<forward mode='{mode}'>{CARDS}</forward>", "eth1 eth2") for mode in ("bridge", "private", "vepa", "passthrough")),
        ("<forward mode='passthrough'><pf dev='eth3'/></forward>", "eth3"),
        ("<forward mode='hostdev'><address type='pci' bus='4' slot='0' function='1'/></forward>", ""),
    ],
)
def test_other_networks_are_their_devices(body: str, devices: str) -> None:
    assert read(body) == [Network("network my lan", tuple(devices.split()))]


def test_a_network_is_missing_without_its_first_device() -> None:
    networks = [Network("network a", ("absent0", "lo")), Network("network b", ("lo", "absent0")), Network("network c")]
    assert needs_with_missing_device(networks) == ["network a"]
