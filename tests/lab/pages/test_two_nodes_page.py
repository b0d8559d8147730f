"""The commands of two-nodes.md print what the page shows."""

import pytest

from lab import disk, manual, pairs, qdevice, sites
from lab.cluster import wait_for
from lab.stories import in_force
from lab.typist import Typist
from lab.vm_stories import vms

pytestmark = pytest.mark.long

AS_AFTER_INIT = {
    "dogs": True,
    "timers": pairs.TIMERS,
    "fencing": sites.DEFAULTS | {"agent": None},
    "service": {"hook": None, "unit": "none"},
    "cloud": {"ip": None, "device": None, "mask": None},
    "disk_faults": False,
}


def test_the_arbiter_and_a_node_that_is_alone(machine_can):
    with vms(2, conf=pairs.two_node_conf, disk=disk.USUAL, **AS_AFTER_INIT) as made, Typist(made.cluster.nodes) as typist:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        ready, held = manual.steps("two-nodes", "The arbiter")
        wait_for(lambda: pairs.survivable(n2, n1), "n1 could be lost", every=1)
        typist.repeat(ready)
        n1.power_off()
        made.runs_on("web", n2)
        typist.repeat(held)

        n2.power_off()
        n1.power_on(start=True)
        (alone,) = manual.steps("two-nodes", "A node that is alone")
        typist.repeat(alone, limit_s=120)


def test_a_pair_without_a_tie_breaker_gets_a_quorum_device(machine_can):
    """The lab's device has no TLS, and its nodes have no systemd."""
    words = {"192.0.2.9": f"{qdevice.ADDRESS} --no-tls"}
    with vms(2, conf=pairs.two_node_conf, **AS_AFTER_INIT) as made, Typist(made.cluster.nodes, words) as typist:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        (lacking,) = manual.steps("two-nodes", "Choose a tie-breaker")
        typist.repeat(lacking, code=1)

        device = qdevice.Qnetd(made.cluster)
        *_, add, plan = manual.steps("two-nodes", "Add a quorum device")
        typist.type(add)
        in_force(made.cluster, n1.config_version())
        for node in (n1, n2):
            qdevice.start(node)
        device.await_votes()
        typist.repeat(plan)
        assert made.witness.starts("web") == 1
