"""Proofs by elapsed time can be wrong: weak watchdogs, and operators who confirm too early. safety rule 19."""

import pytest

from lab.hypervisor import domain_xml
from lab.stories import noted, status
from lab.vm_stories import WATCHDOG_MS, vms
from lab.waiting import stays, wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_the_watchdog_of_a_virtual_machine_proves_nothing() -> None:
    """A virtual machine may be suspended, together with its watchdog. So the end of the deadline proves nothing."""
    with vms(dogs=True, virtual=[3], fencing={"agent": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        [line] = noted(n3, "watchdog-weak")[:1]
        assert "this node is a virtual machine" in line
        n3.power_off()
        wait_for(lambda: noted(n1, "proof-missing", node=3), "a proof is missed")
        stays(lambda: not made.witness.running_on("web"), "its watchdog's deadline is over, and proves nothing", 12)
        assert {debt["proof"] for node in (n1, n2) for debt in status(node)["owed"]} == {None}
        n1.cli("fence", "--confirm", "n3")
        made.runs_on("web", n1, n2)
        assert made.proofs(n3) == {"operator"}


def test_an_operator_who_is_too_quick_is_believed_when_the_node_has_suspended() -> None:
    """n3's corosync hangs. The others lose n3 before its long lease ends, and an operator confirms at once, wrongly.

    The VM takes no lock on its image, so only the wait for lease and grace keeps it from running twice at once.
    """
    with vms(fencing={"agent": None, "lease_ms": 8000}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.cluster.storage.create_image("raw")
        n3.hypervisor.define("raw", domain_xml("raw", unlocked=("file.locking=off", "share-rw=on")))
        n3.hypervisor.virsh("start", "raw")
        made.witness.await_running("raw", n3)
        made.cared_for("raw")
        n3.pause_corosync()
        confirm = ("fence", "--confirm", "n3")
        wait_for(lambda: n1.cli(*confirm, check=False).returncode == 0, "n3 is lost, and confirmed")
        home = made.runs_on("raw", n1, n2)
        assert made.witness.last_running("raw", n3) <= made.witness.first_running("raw", home)
        assert made.proofs(n3) == {"operator"}
        n3.resume_corosync()
        wait_for(lambda: "raw" not in n3.hypervisor.processes(), "the stale instance is destroyed")
        assert made.runs_on("raw", home) is home


@pytest.mark.long
def test_a_weak_watchdog_resets_no_node_for_its_vms() -> None:
    """n3 is cut off, and cannot suspend its VM. No node relies on its watchdog, which its next daemon knows too (rule 43)."""
    with vms(dogs=True, virtual=[1, 2, 3], fencing={"agent": None}) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        assert "network of any length, and of network and storage together of any length" in n1.cli("check", check=False).stdout
        assert [node["watchdog_ms"] for node in status(n1)["nodes"]] == [WATCHDOG_MS] * 3
        n3.hypervisor.pause()
        n3.cut()
        wait_for(lambda: noted(n3, "lease-ended"), "n3 has lost its lease")
        stays(lambda: n3.on, "its watchdog is fed", WATCHDOG_MS / 1000 + 2)
        n3.hypervisor.resume()
        made.witness.await_still("web")
        n3.hypervisor.stop()
        n3.kill_daemon()
        stays(lambda: n3.on, "the next daemon feeds it without a hypervisor", WATCHDOG_MS / 1000 + 2)
        n3.hypervisor.start()
        made.cluster.heal()
        assert made.runs_on("web", n3) is n3
        assert made.witness.starts("web") == 1
