"""VMs of a lost node start elsewhere, but only after a proof that they run nowhere else, and never twice at once.

The witness (`vms`) watches every test from beginning to end: no VM has two running QEMUs, and no image has two writers.
"""

import os
import signal

import pytest
from gate import few

from lab.agents import Manner
from lab.node import Node
from lab.stories import PATIENT, holds, noted, settled, status
from lab.vm_stories import Vms, vms
from lab.waiting import stays, wait_for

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


def test_without_a_proof_nothing_starts_until_an_operator_confirms() -> None:
    with vms(fencing=NO_AGENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.power_off()
        wait_for(lambda: debts(made, n3, [n1, n2]), "both say what is owed")
        wait_for(lambda: noted(n1, "proof-missing", node=3), "the master logs it")
        stays(lambda: made.witness.running_on("web") == [], "nothing starts", 3)
        n2.cli("fence", "--confirm", "n3")
        made.runs_on("web", n1, n2)
        assert made.proofs(n3) == {"operator"}


# -- cut links


@pytest.mark.parametrize("kind", few(("suspend", "agent", "watchdog")))
def test_a_link_is_cut_and_the_lost_side_suspends_before_the_others_start(kind: str) -> None:
    fencing = {"agent": {}, "watchdog": NO_AGENT, "suspend": TRUSTING}[kind]
    with vms(dogs=kind == "watchdog", fencing=fencing) as made:
        n1, n2, n3 = made.cluster.nodes
        if kind == "agent":
            made.power.slow_s[3] = 3
        made.start("web", n3)
        n3.cut()
        made.witness.await_still("web")
        home = made.runs_on("web", n1, n2)
        suspended_first(made, "web", n3, home)
        assert made.proofs(n3) == {kind}


def test_a_vm_that_begins_on_a_node_that_is_cut_off_goes_on_when_the_node_is_back() -> None:
    """No other node knows the VM. So it is kept suspended, even when the others have proof that the node runs nothing."""
    longer_than_a_start = {"watchdog_timeout_ms": 12_000}
    with vms(dogs=True, fencing=NO_AGENT | longer_than_a_start) as made:
        n3 = made.node(3)
        n3.cut()
        wait_for(lambda: noted(n3, "lease-ended"), "it has no lease")
        made.cluster.storage.create_image("new")
        n3.hypervisor.define("new")
        n3.hypervisor.virsh("start", "new")
        wait_for(lambda: noted(n3, "vm-suspended", vm="new"), "it is suspended")
        began = n3.hypervisor.processes()["new"]
        wait_for(lambda: 'suspended="node"' in n3.hypervisor.virsh("dumpxml", "new"), "its label says who did that")
        stays(lambda: "new" in n3.hypervisor.processes(), "it is kept", 15)
        n3.stop_daemon()
        n3.start_daemon()
        n3.heal()
        made.runs_on("new", n3)
        made.cared_for("new")
        assert n3.hypervisor.processes()["new"] == began, "it went on, and did not boot anew"
        assert "its node had no lease" not in n3.cli("status").stdout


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


def test_a_paused_daemon_on_a_cut_node_is_bitten() -> None:
    """No daemon suspends the VMs there, so the watchdog must reset the node before the others start them."""
    with vms(dogs=True, fencing=NO_AGENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.pause_daemon()
        n3.cut()
        home = made.runs_on("web", n1, n2)
        assert n3.dog is not None
        assert n3.dog.bitten
        suspended_first(made, "web", n3, home)
        assert made.proofs(n3) == {"watchdog"}


def test_the_node_of_a_hung_daemon_is_fenced() -> None:
    """The stopped process stays in the CPG group, and the node has no watchdog. Only the fence agent can end the wait."""
    with vms(fencing={"hold_s": 0}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        settled(made.cluster, n1)
        n1.pause_daemon()
        made.runs_on("web", n2, n3)
        assert made.proofs(n1) == {"agent"}
        wait_for(lambda: holds(n2) == (True, True, True), "the next master has the address, the locks and the service")


# -- masters, daemons, power


def test_the_master_dies_while_a_fence_is_in_flight() -> None:
    with vms(nodes=5) as made:
        n1, n2, n3, n4, n5 = made.cluster.nodes
        made.power.slow_s[5] = 3
        made.start("web", n5)
        n5.power_off()
        wait_for(lambda: made.power.count("off", 5), "the master fences it")
        assert status(n2)["master"] == 1
        n1.power_off()
        made.runs_on("web", n2, n3, n4)
        assert made.proofs(n5) == {"agent"}
        assert {call.by for call in made.power.calls if (call.action, call.node) == ("off", 5)} == {1, 2}


def test_everything_loses_power_and_comes_back() -> None:
    with vms() as made:
        nodes = made.cluster.nodes
        homes = dict(zip(("web", "db", "mail"), nodes, strict=True))
        for name, node in homes.items():
            made.start(name, node)
        for node in nodes:
            node.power_off()
        for node in reversed(nodes):
            made.power.switch_on(node)
        for name in homes:
            made.runs_on(name, *nodes)
            wait_for(lambda name=name: made.witness.starts(name) == 2, f"{name} has booted anew, once")  # type: ignore[misc]


def test_a_node_whose_lease_was_changed_goes_on_to_start_vms() -> None:
    """It announces its new lease. Otherwise it would wait forever until the others know it, and start no VM."""
    with vms(fencing=PATIENT) as made:
        n3 = made.node(3)
        settings = n3.path("/etc/corolistener/corolistener.toml")
        settings.write_text(settings.read_text().replace("[fencing]\n", "[fencing]\nlease_ms = 6000\n"))
        n3.send("daemon", signal.SIGHUP)
        wait_for(lambda: noted(n3, "settings", lease_ms=6000), "n3 has another lease")
        made.start("web", n3)
        wait_for(lambda: status(n3)["lease"]["ms_left"] > 2220, "n3 has a lease that lasts longer")
        os.kill(n3.hypervisor.processes()["web"], signal.SIGKILL)
        wait_for(lambda: made.witness.starts("web") == 2, "it is started again after a crash")
        assert made.runs_on("web", n3) is n3


def test_only_corosync_is_restarted_on_a_node_with_vms() -> None:
    """Its daemon is bound to corosync and restarts too. The VM continues, but may be suspended for a moment."""
    with vms(fencing=PATIENT) as made:
        n3 = made.node(3)
        made.start("web", n3)
        starts = made.witness.starts("web")
        n3.cli("prepare-restart")  # stands for systemd's restart job, in which the daemon ends before corosync
        n3.stop_daemon()
        n3.stop_corosync()
        n3.start_corosync(restart="always")
        n3.start_daemon(supervised=True)
        wait_for(lambda: status(n3).get("quorate") and status(n3)["ledger"]["committed"], "n3 is back")
        assert made.runs_on("web", n3) is n3
        assert made.witness.starts("web") == starts
        assert not [call for call in made.power.calls if call.action == "off"]
        assert not made.proofs(n3)


def test_libvirtd_is_restarted_and_the_vms_go_on() -> None:
    with vms(fencing=NO_AGENT) as made:
        n3 = made.node(3)
        made.start("web", n3)
        starts = made.witness.starts("web")
        n3.hypervisor.kill()
        wait_for(lambda: noted(n3, "hypervisor-away"), "it was missed")
        wait_for(lambda: len(noted(n3, "hypervisor-connected")) >= 2, "and is back")
        n3.cut()
        made.witness.await_still("web")
        n3.heal()
        made.runs_on("web", n3)
        assert made.witness.starts("web") == starts
        assert not made.proofs(n3)
