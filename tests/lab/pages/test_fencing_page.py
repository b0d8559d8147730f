"""The commands of fencing.md print what the page shows, on the README's pair. The page gives n2 a BMC."""

import pytest

from lab import bmc, manual, sites
from lab.agents import PASSWORD
from lab.cluster import wait_for
from lab.pages.pair import await_protected, pair
from lab.stories import status
from lab.typist import Typist

pytestmark = pytest.mark.long
BMC = {"192.0.2.102": "127.0.0.1", "lanplus=true": "lanplus=true cipher=3"}
"""ipmi_sim runs on n1, and does not answer ipmitool's probe of the ciphers."""


def lose(lost, asked):
    """Cut a node's power, and wait until the other goes on alone."""

    def is_alone():
        seen = status(asked)
        return seen["quorate"] and not seen["nodes"][lost.nodeid - 1]["member"]

    lost.power_off()
    wait_for(is_alone, f"{lost.name} is lost")


def test_the_page(machine_can):
    if reason := bmc.cannot():
        pytest.skip(f"no lab with a BMC here: {reason}")
    with pair(returning=False, watchdog_ms=None) as made, Typist(made.cluster.nodes, BMC) as typist:
        n1, n2 = made.cluster.nodes
        (plan,) = manual.steps("fencing", "Choose the means")
        typist.repeat(plan)
        outages, longer, tuned = manual.steps("fencing", "Timers")
        typist.repeat(outages)

        fence, confirm = manual.steps("fencing", "Fence a node by hand")
        typist.type("corolistener settings set fencing.proofs=operator")
        lose(n2, n1)
        sites.unharmed(sites.processes(n1), 10)  # an earlier confirmation would be delayed
        typist.type(confirm)
        made.runs_on("web", n1)
        n2.power_on(start=True)
        wait_for(lambda: status(n1)["nodes"][1]["eligible"], "n2 is back")
        typist.type("corolistener settings unset fencing.proofs")
        await_protected(made)

        bmc.start(n1, n2, (623,))
        _, add, test, listing = manual.steps("fencing", "Set up a fence agent")
        typist.type(add, given=f"{PASSWORD}\n")
        typist.repeat(test)
        typist.type(listing)
        typist.type("corolistener vm migrate web --to n2")
        typist.play("fencing", "The drill")

        typist.play("fencing", "Isolation")
        typist.type(tuned)
        typist.play("fencing", "The VM witness")
        driver, _, check, softdog = manual.steps("fencing", "Watchdogs")
        for step in (check, driver, softdog, longer):
            typist.type(step)

        typist.type("corolistener settings set fencing.proofs=agent")
        lose(n2, n1)
        typist.type(fence)
        typist.type("corolistener fence agent remove 1")
