"""Every host lists every VM, and a VM that is not protected is not forgotten with its host."""

import json
import os
import signal

import pytest

from lab import guest
from lab.hypervisor import domain_xml, give
from lab.stories import noted, status
from lab.vm_stories import vms
from lab.vms.common import CALM
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
LOCAL = "/var/lib/libvirt/images"


def define_on_local_disk(node, name):
    image = node.path(f"{LOCAL}/{name}.img")
    image.parent.mkdir(parents=True, exist_ok=True)
    image.write_bytes(guest.image())
    give(image)
    node.hypervisor.define(name, domain_xml(name, f"{LOCAL}/{name}.img"))


def rows(node):
    """Return the name, host, state and protection of each VM, as a reader sees them."""
    lines = node.cli("vm", "list", check=False).stdout.splitlines()
    return sorted((name, host, state, protected) for name, host, state, _, _, protected, *_ in map(str.split, lines[1:]))


def lists(nodes, *expected):
    wait_for(lambda: all(rows(node) == sorted(expected) for node in nodes), f"all list {expected}", limit=60)


def left_behind(node):
    return {each["subject"] for each in status(node).get("problems", ()) if each["code"] == "vms-left-behind"}


def test_a_night_with_a_dead_host():
    with vms(timers=CALM) as made:
        n1, n2, n3 = nodes = made.cluster.nodes
        made.start("web", n1)
        made.cluster.storage.create_image("spare")
        n1.hypervisor.define("spare")
        for name in ("scratch", "trial"):
            define_on_local_disk(n1, name)
            n1.hypervisor.virsh("start", name)
        spare = ("spare", "n1", "off", "no")
        lists(nodes, ("web", "n1", "running", "yes"), spare, *((name, "n1", "running", "no") for name in ("scratch", "trial")))
        assert n2.cli("vm", "list", "--names").stdout == "web\n"
        assert [each["name"] for each in json.loads(n2.cli("vm", "list", "--json").stdout)["vms"]] == ["web"]
        assert "off on n1, and not protected: spare" in n2.cli("plan", "--lose", "n1").stdout
        assert "`virsh start spare` on n1" in n2.cli("vm", "start", "spare", check=False).stderr

        drained = n2.cli("drain", "n1", timeout=120).stdout.splitlines()[-1]
        assert "not safe to switch off: scratch and trial still run there" in drained
        assert drained.endswith("spare is off, and stays there")
        web = ("web", made.runs_on("web", n2, n3).name, "running", "yes")

        n1.power_off()
        down = [(name, "n1", "down", "no") for name in ("scratch", "trial")]
        lists((n2, n3), web, spare, *down)
        wait_for(lambda: len(noted(n2, "vm-left-behind")) == 2, "the history has both")
        n3.kill_daemon()  # it is started again
        lists((n2, n3), web, spare, *down)
        n2.cli("vm", "dismiss", "trial")
        wait_for(lambda: left_behind(n3) == {"scratch"}, "the dismissal reaches the other host")

        made.power.switch_on(n1)
        trial = ("trial", "n1", "off", "no")
        wait_for(lambda: "it went down with n1" in n2.cli("vm", "list").stdout, "n1 is back", limit=90)
        lists(nodes, web, spare, down[0], trial)
        wait_for(lambda: "n1 is drained, and safe to switch off" in n2.cli("status").stdout, "nothing runs on n1")
        assert left_behind(n1) == {"scratch"}
        n1.hypervisor.virsh("start", "scratch")
        wait_for(lambda: not left_behind(n2), "a start ends the problem")

        os.kill(n1.hypervisor.processes()["scratch"], signal.SIGKILL)
        wait_for(lambda: left_behind(n2) == {"scratch"}, "a crash is a problem")
        n1.hypervisor.virsh("undefine", "scratch")
        lists(nodes, web, spare, trial)
        assert not left_behind(n2)
