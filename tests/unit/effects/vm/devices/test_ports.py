"""Ports that have left their bridge, in a network namespace of their own, and what an instance's XML says about its devices."""

import os
import subprocess
import sys

import pytest

from corolistener.effects.vm.devices.attached import Port, parse_attached_devices

LINKS = """
mount -t sysfs sysfs /sys
ip link add br0 type bridge
ip link add br1 type bridge
ip tuntap add vnet0 mode tap
"""
MEND = """
import sys
from corolistener.effects.vm.devices import attached, ports
port = attached.Port("vnet0", "br0", sys.argv[1] == "True")
print(ports.why_cut_off(port), ports.reattach_to_bridge(port), ports.why_cut_off(port), sep="; ")
"""
OUTSIDE = "it is not in its bridge br0"
XML = """<domain><devices>
<disk type='network' device='disk'><source protocol='iscsi' name='iqn/1'><host name='san' port='3261'/></source>
  <target dev='vda'/><alias name='virtio-disk0'/></disk>
<disk type='file' device='cdrom'><source file='/srv/a.iso'/><target dev='hdc'/></disk>
<interface type='network'><source network='default' bridge='virbr0'/><target dev='vnet0'/></interface>
<interface type='bridge'><source bridge='br0'/><target dev='vnet1'/><port isolated='yes'/></interface>
<interface type='ethernet'><target dev='tap0'/></interface>
</devices></domain>"""


@pytest.mark.privileged
@pytest.mark.skipif(not os.path.exists("/dev/net/tun"), reason="needs /dev/net/tun")
@pytest.mark.parametrize(
    ("change", "plain", "said"),
    [
        ("true", True, f"{OUTSIDE}; True;"),
        ("true", False, f"{OUTSIDE}; False; {OUTSIDE}"),
        ("ip link set vnet0 master br1", True, "it is in br1, not in br0; False; it is in br1, not in br0"),
        ("ip link del vnet0", True, "it no longer exists; False; it no longer exists"),
    ],
)
def test_only_a_plain_port_that_is_in_no_bridge_is_put_back(change: str, plain: bool, said: str) -> None:
    argv = [
        "unshare",
        "--net",
        "--mount",
        "sh",
        "-ec",
        f'{LINKS}{change}; exec "$@"',
        "sh",
        sys.executable,
        "-c",
        MEND,
        str(plain),
    ]
    assert subprocess.run(argv, capture_output=True, text=True, check=True, timeout=120).stdout.strip() == said


def test_the_devices_of_an_instance() -> None:
    (drive,), ports = parse_attached_devices(XML)
    assert (drive.disk.target, drive.alias, drive.ports) == ("vda", "virtio-disk0", ((3260, 3260), (3261, 3261)))
    assert ports == (Port("vnet0", "virbr0", True), Port("vnet1", "br0", False))
