"""`disarm` and `arm` on real nodes with VMs, watchdogs and fence agents."""

import signal

import pytest

from lab.node import Node
from lab.stories import noted, status
from lab.vm_stories import WATCHDOG_MS, vms
from lab.waiting import assert_stays, wait_for

OUTAGE_S = WATCHDOG_MS / 1000 + 1


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def unwatched(node: Node) -> bool:
    return node.dog is not None and node.dog.told[-1:] == ["stopped"]


def refusal(node: Node, *words: str) -> str:
    done = node.cli(*words, check=False)
    assert done.returncode == 1
    return done.stderr.splitlines()[-1]


def test_all_links_are_cut_and_no_vm_is_paused() -> None:
    with vms(dogs=True) as made:
        n1, n2, n3 = nodes = made.cluster.nodes
        homes = {"web": n1, "db": n2, "mail": n3}
        for name, node in homes.items():
            made.start(name, node)
        before = {name: len(made.witness.intervals(name)) for name in homes}

        def undisturbed() -> bool:
            same = all(len(made.witness.intervals(name)) == before[name] for name in homes)
            return same and all(node.on and made.witness.running_on(name) == [node.name] for name, node in homes.items())

        assert "all members have stood down" in n2.cli("disarm", "--reason", "new <b>switches</b>").stdout
        assert all(map(unwatched, nodes))
        assert n3.cli("vm", "list").stderr.startswith("corolistener: DISARMED by root (uid 0) at n2 since 20")
        assert "`corolistener arm`" in refusal(n1, "vm", "migrate", "web")

        for node in nodes:
            node.cut()
        wait_for(lambda: not any(status(node)["quorate"] for node in nodes), "no node has a quorum")
        assert "no quorum" in refusal(n1, "arm")
        n1.stop("daemon", signal.SIGKILL)
        n2.stop_daemon()
        n3.stop_daemon()
        n3.stop_corosync()
        assert_stays(undisturbed, "the VMs run without daemons", OUTAGE_S)
        n3.start_corosync()
        for node in nodes:
            node.start_daemon()
        assert_stays(undisturbed, "the VMs run without a quorum", OUTAGE_S)
        assert all(map(unwatched, nodes))
        assert "new <b>switches</b>" in n1.cli("status").stdout.splitlines()[0]

        for node in nodes:
            node.heal()
        wait_for(lambda: n3.cli("arm", "--dry-run", check=False).returncode == 0, "all nodes are back, and nothing differs")
        wait_for(lambda: all(map(made.capable, nodes)), "the ledger is committed")
        assert n3.cli("arm").stdout.splitlines() == [
            "VMs that are as the ledger says: 3; differences: 0",
            "armed: all members protect their VMs again",
        ]
        assert not any(map(unwatched, nodes))
        assert undisturbed(), made.witness.story()
        assert not [line for node in nodes for code in ("vm-suspended", "fencing") for line in noted(node, code)]
