"""VMs that are moved, stopped or started on request."""

import json

import pytest

from lab.hypervisor import domain_xml
from lab.machine import LabError
from lab.membership.test_watched import cut_link_0, two_links
from lab.stories import assert_refused, noted, status
from lab.texts import encrypted_conf
from lab.vm_stories import Vms, vms
from lab.vms.common import CALM
from lab.waiting import wait_for

NO_AGENT = {"agent": None}


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def executes(made: Vms, name: str) -> bool:
    """Wait until the guest's counter has changed. Return True."""
    before = made.cluster.storage.counts(name)
    wait_for(lambda: made.cluster.storage.counts(name) != before, f"{name} executes")
    return True


# -- on request


@pytest.mark.quiet
def test_a_node_is_drained_and_its_vms_do_not_notice() -> None:
    with vms(conf=encrypted_conf, timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        for name in ("web", "db", "mail"):
            made.start(name, n3)
        before = {name: made.witness.starts(name) for name in ("web", "db", "mail")}
        assert "web" in n1.cli("drain", "n3", "--dry-run").stdout
        assert "web" in n3.hypervisor.running(), "a plan moves nothing"
        n1.cli("drain", "n3", timeout=300)
        for name, starts in before.items():
            made.runs_on(name, n1, n2)
            assert executes(made, name)
            assert made.witness.starts(name) == starts, f"{name} was migrated, not booted"
        assert not n3.hypervisor.processes()
        assert_refused(n1, "vm", "migrate", "web", "--to", "n3")
        n2.cli("maintenance", "n3", "off")
        n2.cli("vm", "migrate", "web", "--to", "n3")
        made.runs_on("web", n3)


def test_a_request_meets_a_restart_of_the_master_and_a_removed_node_leaves_its_stopped_vm() -> None:
    with vms(fencing=NO_AGENT, timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.kill_daemon()
        stop = n2.cli("vm", "stop", "web", "--force", check=False, timeout=25)
        if stop.returncode:
            assert "ask again" in stop.stderr
            wait_for(lambda: not n2.cli("vm", "stop", "web", "--force", check=False).returncode, "the master is back")
        n3.stop_daemon()
        n3.power_off()
        wait_for(lambda: len(n1.membership().members) == 2, "it has left the ring")
        n1.cli("node", "remove", "n3")
        wait_for(lambda: noted(n1, "node-dismissed", node=3) or noted(n2, "node-dismissed", node=3), "its vote ends")
        n1.cli("vm", "start", "web")
        made.runs_on("web", n1, n2)


# -- by hand


UNLOCKED = ("file.locking=off", "share-rw=on")
"""The lab's second instance of a VM needs this to start, because QEMU's own lock on the image would refuse it."""


def test_libvirts_hook_refuses_a_vm_that_is_started_by_hand_on_the_wrong_node() -> None:
    with vms() as made:
        n1, n3 = made.node(1), made.node(3)
        for name in ("web", "db"):
            made.start(name, n3)
        n1.hypervisor.define("web", domain_xml("web", unlocked=UNLOCKED))
        with pytest.raises(LabError, match="on n3"):
            n1.hypervisor.virsh("start", "web")
        assert made.witness.running_on("web") == ["n3"]
        n3.hypervisor.virsh("destroy", "db")
        wait_for(lambda: not json.loads(n3.cli("vm", "show", "db", "--json").stdout)["on"], "its user wants it off")
        n3.hypervisor.virsh("start", "db")
        made.runs_on("db", n3)


def test_a_migration_uses_the_ring_link_that_works() -> None:
    with vms(timers=CALM, conf=two_links) as made:
        n1, n2, _ = made.cluster.nodes
        made.start("web", n1)
        cut_link_0(n2)
        down = [{"node": 1, "other": 2, "link": 0}, {"node": 2, "other": 3, "link": 0}]
        wait_for(lambda: status(n1)["health"]["links"] == down, "n1 knows that link 0 is down")
        n1.cli("vm", "migrate", "web", "--to", "n2")
        made.runs_on("web", n2)
