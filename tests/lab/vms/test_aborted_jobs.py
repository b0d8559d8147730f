"""A node without a lease aborts a job that could resume its VM."""

import pytest

from lab import long_jobs
from lab.machine import SHARED
from lab.stories import noted
from lab.vm_stories import vms
from lab.vms.test_pauses import NO_AGENT, shown
from lab.waiting import wait_for


@pytest.mark.long
def test_a_dump_that_the_node_aborts_is_logged(machine_can):
    with vms(nodes=1, verdict=False, fencing=NO_AGENT) as made:
        made.witness.stop()  # it reads only raw images
        node = made.node(1)
        long_jobs.start(made, node, "db")
        made.cared_for("db")
        with long_jobs.begin(node, "db", f"dump db {SHARED}/core") as dump:
            wait_for(lambda: "busy" in shown(node, "db"), "the dump is known")
            node.stop_corosync()
            wait_for(lambda: noted(node, "vm-job-aborted", vm="db", job="dump", reason="corosync-lost"), "it is logged")
        assert dump.returncode != 0
