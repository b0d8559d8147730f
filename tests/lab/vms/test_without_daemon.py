"""What an operator sees and can do on hosts whose daemon does not run (docs/guide/troubleshooting.md)."""

import re

import pytest

from lab.stories import QUICK, noted
from lab.vm_stories import vms
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
CALM = {"token": 3000, "coefficient": 0}


def test_vms_start_by_hand_and_the_returning_daemons_take_them_back() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        made.start("db", n2)
        for node in (n1, n2, n3):
            node.power_off()
        for node in (n1, n2, n3):
            node.power_on()
            node.hypervisor.start()
            node.start_corosync()
        refusal = n2.hypervisor.ask("start", "web").stderr
        n2.run(["sh", "-c", *re.findall("`(truncate .*?)`", refusal)])
        for name in ("web", "db"):
            n2.hypervisor.virsh("start", name)
            made.runs_on(name, n2)
        n2.hypervisor.virsh("destroy", "db")
        n2.start_daemon()
        wait_for(lambda: noted(n2, "vm-suspended", vm="web"), "the first daemon has no lease")
        for node in (n1, n3):
            node.start_daemon()
        made.cared_for("web", "db")
        made.runs_on("db", n2)
        made.runs_on("web", n2)
        assert noted(n2, "vm-stopped", vm="web"), "the manual warns that a VM which still runs may be booted again"


def test_a_held_node_is_seen_and_given_up_and_reports_its_reset() -> None:
    with vms(dogs=True, timers=QUICK, fencing={"agent": None, "watchdog_timeout_ms": 6000}) as made:
        n1, n2, n3 = made.cluster.nodes

        def says(node, *words: str) -> str:
            done = node.cli(*words, check=False)
            return done.stderr + done.stdout

        made.start("web", n3)
        n3.pause_daemon()
        wait_for(lambda: noted(n1, "node-held"), "n3 is held")
        for view in ("status", "top --once", "vm list", "why node n3", "why vm web", "plan --lose n2", "incident last"):
            text = says(n1, *view.split())
            assert "n3 is held" in text, view
            assert "--confirm" not in text, view
        assert "the VMs on this host are held" in says(n3, "status")
        assert n1.cli("fence", "--confirm", "n3", check=False).returncode == 1
        assert "its watchdog has reset it" in says(n2, "fence", "n3")
        made.runs_on("web", n1, n2)
        for node in (n3, n2):
            node.power_off()
            node.power_on()
        reset = "no daemon worked, and the hold had ended"
        assert reset in says(n3, "status")
        assert "reset" not in says(n2, "status"), "a power loss"
        n2.start_all()
        n3.start_all()
        wait_for(lambda: noted(n3, "watchdog-reset", why="no-daemon") and made.capable(n3), "n3 has logged its reset")
        assert reset in says(n3, "status")
