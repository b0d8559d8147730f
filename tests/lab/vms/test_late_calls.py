"""What libvirt was asked to do can happen late: after the loss of a node, or after a restart of its daemon."""

import pytest

from lab.hypervisor import domain_xml
from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import wait_for

DROP = "add table inet late; add chain inet late out { type filter hook output priority 0; }"
DROP += "; add rule inet late out tcp dport 16509 drop"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_migration_arrives_on_a_node_that_was_fenced_and_has_booted() -> None:
    """The image has no lock, as on a block device, and libvirt's hook is not installed."""
    with vms(hook=False) as made:
        n1, n2, n3 = made.cluster.nodes
        made.cluster.storage.create_image("web")
        n2.hypervisor.define("web", domain_xml("web", unlocked=("file.locking=off", "")))
        n2.hypervisor.virsh("start", "web")
        made.cared_for("web")
        n2.run(["nft", DROP])
        n1.cli("vm", "migrate", "web", "--to", "n3", "--no-wait")
        wait_for(lambda: n2.run(["ss", "-Htn", "state", "syn-sent", "dport = :16509"]).stdout, "n2 tries to connect")
        n3.power_off()
        wait_for(lambda: noted(n1, "proven", node=3), "n3 is proven off")
        n3.power_on()
        n3.hypervisor.start()
        n2.run(["nft", "delete table inet late"])
        wait_for(lambda: noted(n2, "vm-started", vm="web"), "the VM has left n2, and is started there again", 150)
        made.runs_on("web", n2)
        assert n3.hypervisor.states() == {"web": "paused"}


def test_a_restarted_daemon_of_a_cut_node_frees_the_image() -> None:
    with vms(dogs=True, fencing={"agent": None, "watchdog_timeout_ms": 15_000}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.cut()
        wait_for(lambda: noted(n3, "vm-suspended"), "n3 suspends its VM")
        n3.kill_daemon()
        made.runs_on("web", n1, n2, limit=150)
