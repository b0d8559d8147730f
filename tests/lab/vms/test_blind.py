"""A node that does not see its VMs must not claim that it runs none."""

import signal

import pytest

from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_node_that_leaves_while_libvirt_is_away_says_no_farewell() -> None:
    """The node cannot know what runs on it, so its watchdog stays armed. The VM starts elsewhere only after the reset."""
    with vms(dogs=True, fencing={"agent": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        n2.hypervisor.stop()
        wait_for(lambda: noted(n2, "hypervisor-away"), "its libvirt is away")
        n2.path("/run/lab/daemon.stop").touch()  # as systemd does at a stop: the supervisor must not restart it
        for _ in range(2):
            n2.send("daemon", signal.SIGTERM)  # a second SIGTERM means: do not wait until the VMs are moved off
            assert_stays(
                lambda: "web" in n2.hypervisor.processes() or not n2.on, "nothing ends its VM but the end of the node", 1
            )
        home = made.runs_on("web", n1, n3)
        assert n2.dog is not None
        assert n2.dog.bitten
        assert made.proofs(n2) == {"watchdog"}
        assert made.witness.last_running("web", n2) <= made.witness.first_running("web", home)
