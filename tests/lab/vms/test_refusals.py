"""What libvirt refuses, as operators see it: a saved memory."""

import json

import pytest

from lab.stories import refused
from lab.vm_stories import vms
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_saved_memory_is_used_again() -> None:
    with vms() as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        starts = made.witness.starts("web")
        n3.hypervisor.virsh("managedsave", "web")
        wait_for(lambda: not json.loads(n1.cli("vm", "show", "web", "--json").stdout)["on"], "its user wants it off")
        for words in (("start", "web"), ("start", "--on", "n2", "web")):
            assert "`virsh start web` continues with it" in refused(n1, "vm", *words)
        n3.hypervisor.virsh("start", "web")
        made.runs_on("web", n3)
        made.cared_for("web")
        assert made.witness.starts("web") == starts, "it continues, and was not booted"
