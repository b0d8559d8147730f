"""VMs of a lost node start elsewhere, but only after a proof that they run nowhere else, and never twice at once.

The witness (`vms`) watches every test from beginning to end: no VM has two running QEMUs, and no image has two writers.
"""

import os
import signal

import pytest

from lab.agents import Manner
from lab.node import Node
from lab.stories import PATIENT, noted, status
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

NO_AGENT = {"agent": None}
TRUSTING = {"agent": None, "proofs": ["farewell", "suspend", "operator"], "weak_watchdogs": True}
"""The lab may itself run in a virtual machine, but that one is never suspended."""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def suspended_first(made: Vms, name: str, old: Node, new: Node) -> None:
    """Assert that the VM no longer executed on the old node when it began to execute on the new one."""
    assert made.witness.last_running(name, old) <= made.witness.first_running(name, new)


def debts(made: Vms, lost: Node, among: list[Node]) -> bool:
    """Return whether each of these nodes reports that the lost node owes VMs, and that there is no proof about it."""
    owed = [each for node in among for each in status(node).get("owed", []) if each["node"] == lost.nodeid]
    return len(owed) == len(among) and all(each["proof"] is None for each in owed)


# -- proofs


def test_a_node_is_killed_and_its_agent_proves_it() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        for name in ("web", "db"):
            made.start(name, n3)
        n3.power_off()
        for name in ("web", "db"):
            made.runs_on(name, n1, n2)
        assert made.proofs(n3) == {"agent"}
        assert made.power.count("off", 3) >= 1


def test_the_agent_hangs_and_the_watchdogs_deadline_proves_it() -> None:
    with vms(dogs=True) as made:
        n1, n2, n3 = made.cluster.nodes
        made.power.manner[3] = Manner.HANGS
        made.start("web", n3)
        n3.power_off()
        made.runs_on("web", n1, n2)
        assert made.proofs(n3) == {"watchdog"}
        assert made.power.count("off", 3) >= 1, "the agent was tried beside the deadline"


# -- cut links


def test_a_link_is_cut_and_the_lost_side_suspends_before_the_others_start() -> None:
    with vms(fencing=TRUSTING) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.cut()
        made.witness.await_still("web")
        home = made.runs_on("web", n1, n2)
        suspended_first(made, "web", n3, home)
        assert made.proofs(n3) == {"suspend"}


def test_an_operator_confirms_a_node_that_is_only_cut_off() -> None:
    """Its instance is suspended and holds the lock of the image, so the VM starts nowhere until the node is back."""
    with vms(fencing=NO_AGENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.cut()
        made.witness.await_still("web")
        wait_for(lambda: debts(made, n3, [n1, n2]), "both say what is owed")
        n1.cli("fence", "--confirm", "n3")
        wait_for(lambda: noted(n1, "vm-failed", vm="web") or noted(n2, "vm-failed", vm="web"), "the image is locked")
        assert "web" in n3.hypervisor.processes()
        n3.heal()
        made.runs_on("web", n1, n2, limit=150)
        assert "web" not in n3.hypervisor.processes(), "the stale copy is gone"
        wait_for(lambda: noted(n1, "proof-refuted", node=3, proof="operator"), "the log says that the node was not off")
        wait_for(lambda: not any(each["why"] for each in status(n1)["nodes"]), "and its node is admitted")


# -- restarts


def restart_corosync(made: Vms, node: Node) -> None:
    """The daemon is bound to corosync and restarts too. The VM may be suspended for a moment."""
    node.cli("prepare-restart")  # stands for systemd's restart job, in which the daemon ends before corosync
    node.stop_daemon()
    node.stop_corosync()
    node.start_corosync(restart="always")
    node.start_daemon(supervised=True)
    wait_for(lambda: status(node).get("quorate") and made.capable(node), "the node is back")


def kill_libvirtd(node: Node) -> None:
    connections = len(noted(node, "hypervisor-connected"))
    node.hypervisor.kill()
    wait_for(lambda: noted(node, "hypervisor-away"), "libvirtd was missed")
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connections, "libvirtd is back")


def lengthen_lease(node: Node) -> None:
    """The node must announce its new lease. Otherwise it waits forever until the others know it, and starts no VM."""
    settings = node.path("/etc/corolistener/corolistener.toml")
    settings.write_text(settings.read_text().replace("[fencing]\n", "[fencing]\nlease_ms = 6000\n"))
    node.send("daemon", signal.SIGHUP)
    wait_for(lambda: noted(node, "settings", lease_ms=6000), "the node has read the setting")
    wait_for(lambda: status(node)["lease"]["ms_left"] > 2220, "the node has a longer lease")


def test_a_vm_outlasts_restarts_and_a_cut_and_boots_after_a_crash() -> None:
    with vms(fencing=PATIENT | NO_AGENT) as made:
        n3 = made.node(3)
        made.start("web", n3)
        restart_corosync(made, n3)
        made.runs_on("web", n3)
        kill_libvirtd(n3)

        n3.cut()
        made.witness.await_still("web")
        made.cluster.storage.create_image("new")
        n3.hypervisor.define("new")
        n3.hypervisor.virsh("start", "new")
        wait_for(lambda: 'suspended="node"' in n3.hypervisor.virsh("dumpxml", "new"), "a VM that begins now is suspended")
        processes = n3.hypervisor.processes()
        n3.heal()
        made.runs_on("new", n3)
        made.runs_on("web", n3)
        assert made.witness.starts("web") == 1
        assert n3.hypervisor.processes() == processes
        assert not made.proofs(n3)

        lengthen_lease(n3)
        os.kill(n3.hypervisor.processes()["web"], signal.SIGKILL)
        wait_for(lambda: made.witness.starts("web") == 2, "it is started again after a crash")
        made.runs_on("web", n3)
