"""What a VM needs from its node: `plan` and `drain` know in advance which node lacks it. A drain that cannot end says why."""

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import refused
from lab.vm_stories import vms
from lab.waiting import wait_for

BRIDGE = "br-guests"
CARD = f"<interface type='bridge'><source bridge='{BRIDGE}'/><model type='e1000'/><rom enabled='no'/></interface>"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def add_bridge(node: Node) -> None:
    node.run(["ip", "link", "add", BRIDGE, "type", "bridge"])


def test_a_node_without_the_bridge_is_never_chosen() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        add_bridge(n3)
        made.cluster.storage.create_image("web")
        n3.hypervisor.define("web", domain_xml("web").replace("<controller", f"{CARD}<controller", 1))
        n3.hypervisor.virsh("start", "web")
        made.witness.await_running("web", n3)
        made.cared_for("web")
        missing = f"missing there: bridge {BRIDGE} (2 nodes)"
        wait_for(lambda: missing in n1.cli("plan", "--lose", "n3", check=False).stdout, "the plan knows it")
        wait_for(lambda: f"no other node has bridge {BRIDGE}" in n2.cli("vm", "show", "web").stdout, "n2 knows it too")
        assert f"missing there: bridge {BRIDGE}" in refused(n1, "vm", "migrate", "web", "--to", "n2")
        assert missing in n1.cli("drain", "n3", "--dry-run", check=False).stdout
        done = n1.cli("drain", "n3", check=False, timeout=300)
        assert done.returncode == 1
        assert f"web: {missing}" in done.stderr
        n1.cli("maintenance", "n3", "off")
        add_bridge(n2)
        wait_for(lambda: "1 of 1 VM would go" in n1.cli("plan", "--lose", "n3", check=False).stdout, "n2 has it now")
        n3.power_off()
        made.runs_on("web", n2)


def test_a_drain_ends_if_the_hypervisor_would_refuse_the_migration() -> None:
    """libvirt does not migrate a VM whose disk is being copied. The plan, a request and the drain give the same reason."""
    with vms() as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.hypervisor.virsh("blockcopy", "web", "hda", f"{SHARED}/web.copy", "--transient-job", "--format", "raw")
        why = "it cannot be migrated: its disk hda is being copied"
        wait_for(lambda: why in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the plan knows it")
        assert why.removeprefix("it ") in refused(n1, "vm", "migrate", "web")
        done = n1.cli("drain", "n3", check=False, timeout=300)
        assert (done.returncode, f"web: {why}" in done.stderr) == (1, True)
        assert made.runs_on("web", n3) is n3
        n3.hypervisor.virsh("blockjob", "web", "hda", "--abort")
        made.runs_on("web", n1, made.node(2))
