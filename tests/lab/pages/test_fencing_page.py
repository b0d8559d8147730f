"""The commands of fencing.md print what the page shows: three nodes with watchdogs, a heartbeat disk, and a BMC for n3."""

import pytest

from lab import bmc, disk, manual, pairs, sites
from lab.agents import PASSWORD
from lab.cluster import wait_for
from lab.stories import status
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
BMC = {"192.0.2.103": "127.0.0.1", "lanplus=true": "lanplus=true cipher=3"}
"""ipmi_sim runs on n1, and does not answer ipmitool's probe of the ciphers."""


def await_loss(asked, lost):
    wait_for(lambda: not status(asked)["nodes"][lost.nodeid - 1]["member"], f"{lost.name} is lost")


def test_the_page(machine_can):
    if reason := bmc.cannot():
        pytest.skip(f"no lab with a BMC here: {reason}")
    with vms(disk=disk.USUAL, **AS_AFTER_INIT) as made, Typist(made.cluster.nodes, BMC) as typist:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        (plan,) = manual.steps("fencing", "Choose the means")
        typist.repeat(plan)
        outages, longer = manual.steps("fencing", "Timers")
        typist.repeat(outages)

        fence, confirm = manual.steps("fencing", "Fence a node by hand")
        typist.type("corolistener settings set fencing.proofs=operator")
        n3.power_off()
        await_loss(n1, n3)
        sites.unharmed(sites.processes(n1, n2), 10)  # an earlier confirmation would be delayed
        typist.type(confirm)
        made.runs_on("web", n1, n2)
        n3.power_on(start=True)
        wait_for(lambda: status(n1)["nodes"][2]["eligible"], "n3 is back")
        typist.type("corolistener settings unset fencing.proofs")

        bmc.start(n1, n3, (623,))
        _, add, test, listing = manual.steps("fencing", "Set up a fence agent")
        typist.type(add, given=f"{PASSWORD}\n")
        typist.repeat(test)
        typist.type(listing)
        typist.type("corolistener vm migrate web --to n3")
        typist.play("fencing", "The drill")

        typist.play("fencing", "Isolation")
        typist.play("fencing", "The VM witness")
        driver, _, _, softdog = manual.steps("fencing", "Watchdogs")
        for step in (driver, softdog, longer):
            typist.type(step)

        typist.type("corolistener settings set fencing.proofs=agent")
        n3.power_off()
        await_loss(n1, n3)
        typist.type(fence)
