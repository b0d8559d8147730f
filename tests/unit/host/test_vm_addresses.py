"""Which addresses the VM witness pings. Nothing here sends a packet or asks a name server."""

from xml.etree import ElementTree

import pytest

from corolistener.core.model import addresses
from corolistener.core.model.vm import Vm
from corolistener.effects.vm.guest_addresses import addresses_on_network_cards
from corolistener.host.vm_addresses import HOST_NAME, pingable_addresses
from corolistener.wire.later import OF_VM


def test_only_addresses_of_one_other_machine_are_usable() -> None:
    odd = ["-g", "192.0.2.0/24", "127.0.0.1", "::1", "0.0.0.0", "224.0.0.1", "255.255.255.255", "fe80::1%eth0", "169.254.7.7"]
    assert pingable_addresses([*odd, "::ffff:127.0.0.1", "2001:DB8:0::7", "192.0.2.7", "192.0.2.7"]) == (
        "192.0.2.7",
        "2001:db8::7",
    )
    assert len(pingable_addresses(f"192.0.2.{number}" for number in range(1, 99))) == addresses.MOST


@pytest.mark.parametrize("name", ["--help", "-f/etc/passwd", "101", "0x7f", "10.1", "a b", "a\nb", "a" * 64, "", "a..b"])
def test_a_name_that_is_no_host_name_is_not_looked_up(name: str) -> None:
    assert not HOST_NAME.fullmatch(name)


def test_the_guest_agent_counts_only_for_the_vms_own_cards() -> None:
    top = ElementTree.fromstring("<d><devices><interface><mac address='52:54:00:AA:00:01'/></interface></devices></d>")
    told = {
        "eth0": {"hwaddr": "52:54:00:aa:00:01", "addrs": [{"addr": "fe80::1"}, {"addr": "192.0.2.7"}]},
        "bond0": {"hwaddr": "52:54:00:aa:00:01", "addrs": None},
        "docker0": {"hwaddr": "02:42:00:00:00:01", "addrs": [{"addr": "172.17.0.1"}]},
        "tun0": {"hwaddr": None, "addrs": [{"addr": "10.8.0.1"}]},
    }
    assert addresses_on_network_cards(top, told) == ("192.0.2.7",)


@pytest.mark.parametrize("text", ["", "{}", "[1, null]", pytest.param("[" * 100_000, id="deep")])
def test_addresses_in_an_unknown_format_are_ignored(text: str) -> None:
    assert addresses.addresses_of(Vm("a", 1, later=OF_VM.decode((("addresses", text),)))) == ()
