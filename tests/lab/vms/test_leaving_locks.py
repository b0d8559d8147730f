"""A node that leaves the cluster leaves no locks behind: safety rule 8. The tests check QEMU's own lock on an image."""

import signal

import pytest

from lab.stories import noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_node_that_must_not_leave_is_told_to_leave_at_once() -> None:
    """The VM starts elsewhere. Before this was fixed, a paused QEMU kept the lock on its image, and it could not start."""
    with vms(vms={"on_shutdown": "refuse"}, fencing={"agent": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.send("daemon", signal.SIGTERM)
        wait_for(lambda: noted(n3, "emptying", how="refuse"), "n3 waits for somebody to see to its VM")
        n3.send("daemon", signal.SIGTERM)
        found = made.runs_on("web", n1, n2)
        assert made.witness.last_running("web", n3) <= made.witness.first_running("web", found)
        assert made.witness.writers("web") == [found.name]
        assert made.proofs(n3) == {"farewell"}
        assert not n3.hypervisor.processes(), "no QEMU is left behind"
        assert all(not status(node).get("owed") for node in (n1, n2))
