"""The death of a daemon resets its node only if other nodes rely on that: the node has a VM, or is master."""

import signal

import pytest

from lab.node import Node
from lab.stories import noted
from lab.vm_stories import WATCHDOG_MS, vms
from lab.waiting import stays, wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def rests(node: Node) -> bool:
    return node.dog is not None and node.dog.told[-1:] == ["stopped"]


def test_an_idle_node_is_spared_and_a_node_with_a_vm_is_reset() -> None:
    with vms(dogs=True, fencing={"agent": None, "hold_s": 0}) as made:
        n1, n2, n3 = made.cluster.nodes
        wait_for(lambda: rests(n2) and rests(n3), "the idle nodes have stopped their watchdogs")
        assert not rests(n1), "the master has duties"
        n2.stop("daemon", signal.SIGKILL)
        stays(lambda: n2.on, "the idle node is not reset", WATCHDOG_MS / 1000 + 1)
        n2.start_daemon()
        wait_for(lambda: len(noted(n2, "watchdog", idle="yes")) > 1 and made.capable(n2), "it is back")
        made.start("web", n3)
        n3.stop("daemon", signal.SIGKILL)
        wait_for(lambda: not n3.on, "the node with the VM is reset")
        assert not rests(made.runs_on("web", n1, n2))
        assert made.proofs(n3) == {"watchdog"}
