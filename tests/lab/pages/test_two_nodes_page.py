"""The commands of fencing.md for two nodes print what the page shows."""

import pytest

from lab import disk, manual, pairs, qdevice, sites
from lab.cluster import wait_for
from lab.manual import Step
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
HAS_THE_VOTE = Step("n2", "corolistener status | grep tie-breaker", ["tie-breaker:  n2 runs the cluster alone"])
NO_FAILOVER = Step(
    "n2",
    "corolistener plan --lose n1",
    [
        "if n1 were lost, nothing would fail over without an operator, because no timeout is a proof with two_node: add a fence"
        " agent for n1 (`corolistener fence agent add NODE PROGRAM`), a third node (`corolistener join ADDRESS --vms none`), or"
        " a quorum device (`corolistener config qdevice HOST`)"
    ],
)
FAILOVER = Step(
    "n2",
    "corolistener plan --lose n1",
    [
        "vm   from  to  left there  because",
        "web  n1    n2  21.2 GiB    that node has the most free memory",
        "if n1 were lost, 1 of 1 VM would go to other nodes",
        "the VMs of a dead node fail over after 20.9 s",
    ],
)


def test_the_arbiter_and_a_node_that_is_alone(machine_can):
    with vms(2, conf=pairs.two_node_conf, disk=disk.USUAL, **AS_AFTER_INIT) as made, Typist(made.cluster.nodes) as typist:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        (ready,) = manual.steps("fencing", "Two nodes")
        wait_for(lambda: pairs.survivable(n2, n1), "n1 could be lost", every=1)
        typist.repeat(ready)
        n1.power_off()
        made.runs_on("web", n2)
        typist.repeat(HAS_THE_VOTE)

        n2.power_off()
        n1.power_on(start=True)
        (alone,) = manual.steps("fencing", "A node that is alone")
        typist.repeat(alone, limit_s=120)


def test_a_pair_without_a_tie_breaker_gets_a_quorum_device(machine_can):
    """The lab's device has no TLS, and its nodes have no systemd."""
    words = {"192.0.2.9": f"{qdevice.ADDRESS} --no-tls"}
    with vms(2, conf=pairs.two_node_conf, **AS_AFTER_INIT) as made, Typist(made.cluster.nodes, words) as typist:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        typist.repeat(NO_FAILOVER, code=1)

        device = qdevice.Qnetd(made.cluster)
        *_, add = manual.steps("fencing", "Add a quorum device")
        typist.type(add)
        in_force(made.cluster, n1.config_version())
        for node in (n1, n2):
            qdevice.start(node)
        device.await_votes()
        typist.repeat(FAILOVER)
        assert made.witness.starts("web") == 1
