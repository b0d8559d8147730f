"""What libvirt refuses, as operators see it: a saved memory, and snapshots."""

import json

import pytest

from lab.stories import noted, refused
from lab.vm_stories import vms
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_saved_memory_is_used_again_and_a_vm_with_snapshots_moves_when_they_are_gone() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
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

        n3.hypervisor.snapshot("web", "s1")
        wait_for(lambda: "snapshot" in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the master knows of it")
        assert "snapshot" in refused(n1, "vm", "migrate", "web", "--to", "n2")
        n1.cli("drain", "n3", "--no-wait")
        wait_for(lambda: any("virsh snapshot-delete web" in line for line in noted(n1, "vm-not-moved", vm="web")), "it stays")
        n3.hypervisor.virsh("snapshot-delete", "web", "s1", "--metadata")
        made.runs_on("web", n1, n2)
        assert noted(n1, "vm-moves", vm="web", live="True")
