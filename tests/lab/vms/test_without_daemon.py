"""What an operator sees and can do on hosts whose daemon does not run (docs/troubleshooting.md)."""

import re

import pytest

from lab.stories import noted
from lab.vm_stories import vms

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
        print(refusal)
        n2.run(["sh", "-c", *re.findall("`(truncate .*?)`", refusal)])
        for name in ("web", "db"):
            n2.hypervisor.virsh("start", name)
            made.runs_on(name, n2)
        n2.hypervisor.virsh("destroy", "db")
        for node in (n2, n1, n3):
            node.start_daemon()
        made.cared_for("web", "db")
        made.runs_on("db", n2)
        made.runs_on("web", n2)
        print(n2.log_text()[-5000:])
        assert noted(n2, "vm-destroyed", vm="web"), "the manual warns that a VM which still runs is booted again"
