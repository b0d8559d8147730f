"""The cloud IP on a bond, on a VLAN, and on a bridge above both, with Debian's kernel (lab.guest_network)."""

import pytest

from lab import kernel_guest as guest

STEPS = ("announced", "announced on the other cable", "no false alarm", "conflict", "dropped")


def test_the_cloud_ip_on_bonds_and_vlans() -> None:
    if reason := guest.cannot():
        pytest.skip(f"no guest here: {reason}")
    told = guest.play("", module="lab.guest_network", drivers="bonding 8021q bridge veth")
    steps = [f"{device}: {step}" for device in ("bond1", "bond1.7", "vmbr8") for step in STEPS]
    assert told.lines == [*steps, "uplink: one cable is enough", "uplink: lost with both cables", "uplink: back"], told.console
    assert told.ended, told
