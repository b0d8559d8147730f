"""The bridge of docs/guide/install.md on a Debian host with ifupdown."""

import re

from lab import manual
from lab.cluster import NETWORK
from lab.host import Host
from lab.typist import Typist


def test_the_bridge_is_there_after_a_reboot(rack):
    def plug_bare_card(machine, _number):
        rack.unplug(machine)
        rack.ip(
            f"link add {machine.name} type veth peer name eno1 netns {machine.init.pid}",
            f"link set {machine.name} master br0 up",
        )

    host = Host("n1", rack.directory / "n1", plug_bare_card, 1, "bridge")
    rack.stations.append(host)
    host.install()
    host.power_on()
    install, *looks = manual.steps("install", "Make the bridge")
    (stanza,) = re.findall(r"(?ms)^```text\n(.*?)^```", manual.section("install", "Make the bridge"))
    with Typist([host]) as typist:
        typist.type(install)
        host.path("/etc/network/interfaces").write_text(stanza.replace("192.0.2", NETWORK))
        host.power_off()
        host.power_on()
        for step in looks:
            typist.repeat(step)
        assert typist.type("cat /sys/class/net/vmbr0/address") == typist.type("cat /sys/class/net/eno1/address")
    rack.add_station().run(["fping", host.address])
