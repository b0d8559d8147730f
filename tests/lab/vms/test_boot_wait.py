"""A start order that waits for a guest, on real libvirt."""

import pytest

from lab import guest_agent
from lab.install.test_upgrade import one_ledger
from lab.node import Node
from lab.stories import noted
from lab.vm_stories import vms
from lab.vms.common import start_defined, vm_record
from lab.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def set_boot_wait(node: Node, name: str, word: str, seconds: int) -> None:
    node.cli("vm", "set", name, "--boot-wait", word)
    wait_for(lambda: vm_record(node, name)["boot_wait_s"] == seconds, "the row has the boot wait")


def test_a_later_vm_starts_when_the_agent_connects() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        start_defined(made, n3, "db", guest_agent.with_closed_port("db"))
        made.start("web", n3)
        n1.cli("vm", "set", "db", "--nodes", "1,3")
        n1.cli("vm", "set", "web", "--order", "1", "--nodes", "2,3")
        set_boot_wait(n1, "db", "10min", 600)
        wait_for(lambda: "web would start up to 600 s later" in n1.cli("plan", "--lose", "3", check=False).stdout, "plan knows")
        one_ledger(made)

        n3.power_off()
        made.runs_on("db", n1)
        wait_for(lambda: "waits for the boot of db" in n2.cli("why", "vm", "web", check=False).stdout, "why names db")
        assert vm_record(n2, "db")["booting"]
        impatient = n2.cli("vm", "start", "web", "--timeout", "2", check=False)
        assert impatient.returncode == 3
        assert not noted(n2, "vm-started", vm="web")

        guest_agent.open_port(n1, "db")
        made.runs_on("web", n2, limit=20)  # long before the daemon reads db again by itself
        set_boot_wait(n1, "db", "none", 0)
        assert "boot-wait" not in n1.hypervisor.virsh("dumpxml", "--inactive", "db")
