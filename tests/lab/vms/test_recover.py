"""`recover --without` on real nodes: a majority is gone, and the operator lets the rest go on (safety rule 30)."""

import json
from functools import partial

import pytest

from lab import qdevice
from lab.cluster import Node, plain_conf
from lab.stories import assert_refused, everything, noted, status
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

NO_AGENTS = {"agent": None}


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def without(node: Node) -> list[int] | None:
    """Return the nodes that have no vote by this node's committed ledger; None while it has no such ledger."""
    ledger = status(node).get("ledger", {})
    return ledger["without"] if ledger.get("committed") else None


def recover(survivor: Node, *gone: Node) -> dict[str, object]:
    """Wait until the nodes show no sign of life, and go on without them."""
    words = "recover", "--without", ",".join(node.name for node in gone)
    wait_for(lambda: survivor.cli(*words, "--dry-run", check=False).returncode == 0, "the recovery is possible", every=0.5)
    answer = json.loads(survivor.cli(*words, "--yes", "--json").stdout)
    assert answer["in_force"]
    return answer


def serves(made: Vms, node: Node, *names: str) -> None:
    """Wait until the node has the VMs and the duties, and corosync's own tools see a quorum."""
    for name in names:
        made.runs_on(name, node)
    wait_for(lambda: everything(node) and node.quorate(), f"{node.name} serves")


def reboot(made: Vms, node: Node, *names: str) -> None:
    node.power_off()
    for name in names:
        made.witness.await_still(name)
    made.power.switch_on(node)
    serves(made, node, *names)


def test_one_of_three_nodes_goes_on_by_the_operators_word() -> None:
    with vms(fencing=NO_AGENTS) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        n3.power_off()
        made.cluster.wait_quorate([n1, n2])
        assert f"{n2.name} is a member" in assert_refused(n1, "recover", "--without", "2,3", "--yes")
        n2.power_off()
        wait_for(lambda: not status(n1)["quorate"], "the survivor has no quorum")
        unconfirmed = n1.cli("recover", "--without", "2,3", check=False)
        assert unconfirmed.returncode == 1
        n2.power_on()
        n2.start_daemon()
        wait_for(lambda: "answers on a link" in n1.cli("recover", "--without", "2,3", check=False).stderr, "a sign of life")
        n2.power_off()
        assert recover(n1, n2, n3)["vms"] == ["web"]
        serves(made, n1, "web")
        assert "recovered without n2 and n3" in n1.cli("status", "--verbose").stdout
        n1.stop_corosync()
        made.witness.await_still("web")
        n1.start_corosync()
        serves(made, n1, "web")
        made.power.switch_on(n2)
        wait_for(lambda: without(n1) == without(n2) == [3], "n2 has its vote back")
        assert noted(n1, "disallowed", node=2)
        assert made.witness.running_on("web") == [n1.name]


def test_the_survivor_of_two_nodes_has_booted() -> None:
    with vms(2, conf=partial(plain_conf, quorum="\ttwo_node: 1\n"), fencing=NO_AGENTS) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        for node in (n1, n2):
            node.power_off()
        made.power.switch_on(n2)
        recover(n2, n1)
        serves(made, n2, "web")
        reboot(made, n2, "web")
        made.power.switch_on(n1)
        wait_for(lambda: without(n1) == without(n2) == [], "n1 has its vote back")
        assert made.witness.running_on("web") == [n2.name]


def test_the_quorum_device_is_gone_too() -> None:
    made = Vms(2, conf=qdevice.conf, fencing=NO_AGENTS).up()
    try:
        n1, n2 = made.cluster.nodes
        server = qdevice.Qnetd(made.cluster)
        for node in (n1, n2):
            qdevice.start(node)
        server.await_votes()
        made.start("web", n1)
        server.stop()
        n1.power_off()
        wait_for(lambda: not status(n2)["quorate"], "the survivor has no quorum")
        recover(n2, n1)
        for boots in (True, False):  # votequorum stays inquorate, because it always expects the device's vote
            made.runs_on("web", n2)
            wait_for(lambda: everything(n2), "n2 serves")
            if boots:
                n2.power_off()
                made.witness.await_still("web")
                made.power.switch_on(n2)
    finally:
        made.down()
