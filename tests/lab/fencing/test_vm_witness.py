"""The VM witness with real fping. The lab's guest has no network, so a station in the lab's network answers for it."""

import json
import shutil

import pytest

from lab import texts
from lab.cluster import FIRST_STATION
from lab.hypervisor import domain_xml
from lab.stories import noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for

BY_NAME, BY_METADATA = (f"{texts.NETWORK}.{FIRST_STATION + each}" for each in (0, 1))
OPTION = "--help"
PING = f"<metadata><p:ping xmlns:p='urn:corolistener:ping:1'>-g {BY_METADATA} 127.0.0.1</p:ping></metadata><memory "


@pytest.mark.skipif(not shutil.which("fping"), reason="fping is not installed")
def test_vms_that_answer_hold_the_fence_back_until_they_fall_silent(machine_can: None) -> None:
    with vms(fencing={"witness": "ping", "witness_hold_ms": 600_000}) as lab:
        one, two, three = lab.cluster.nodes
        stations = [lab.cluster.add_station() for _ in range(2)]
        for node in lab.cluster.nodes:  # no name server is asked
            node.path("/etc/nsswitch.conf").unlink()
            node.path("/etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        with two.path("/etc/hosts").open("a") as hosts:  # only a slave knows the name
            hosts.write(f"{BY_NAME} web.lab.test\n")
        lab.start("web.lab.test", three)
        for name, xml in (("db", domain_xml("db").replace("<memory ", PING)), (OPTION, domain_xml(OPTION))):
            lab.cluster.storage.create_image(name)
            three.hypervisor.define(name, xml)
            three.hypervisor.virsh("start", f"--domain={name}")
            lab.cared_for(name)
        wait_for(lambda: json.loads(one.cli("vm", "show", "db", "--json").stdout)["addresses"] == [BY_METADATA], "db's address")
        assert f"cannot ping 2 VMs ({OPTION}, web.lab.test)" in one.cli("check", check=False).stdout
        assert f"cannot ping 1 VM ({OPTION})" in two.cli("check", check=False).stdout

        three.pause_daemon()
        three.cut()
        held = "n3 is not in the ring but 2 of its VMs answer: network partition?"
        for node in (one, two):
            wait_for(lambda node=node: [each.get("witness") for each in status(node)["owed"]] == [held], "the fence is held")
        for words in (("status",), ("why", "node", "n3"), ("why", "vm", "db")):
            assert held in two.cli(*words).stdout

        lab.cluster.unplug(stations[1])
        wait_for(lambda: "1 of its VMs answers" in status(one)["owed"][0].get("witness", ""), "only the slave hears a VM")
        assert three.on
        assert not lab.power.count("off", 3)

        lab.cluster.unplug(stations[0])
        lab.runs_on("db", one, two)
        assert lab.proofs(three) == {"agent"}
        assert noted(one, "witness-silent", node=3, vms=3, unknown=1)
