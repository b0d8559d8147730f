"""With `[service] relocate`, the manager chooses the nodes for lost VMs: real VMs, the shipped hook, a stand-in for mgrctl."""

import json
import shutil

from lab.machine import CHECKOUT
from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import wait_for

MGRCTL = "/etc/corolistener/mgrctl"


def test_lost_vms_wait_for_the_manager_and_start_where_it_allows(machine_can: None) -> None:
    with vms(service={"relocate": str(CHECKOUT / "vmmgr_hooks/relocate")}, vmmgr={"mgrctl": MGRCTL}) as made:
        n1, n2, n3 = made.cluster.nodes
        shutil.copy(CHECKOUT / "tests/lab/mgrctl", n2.path(MGRCTL))
        for name in ("db", "web"):
            made.start(name, n1)
        n1.power_off()
        wait_for(lambda: len(noted(n2, "hook-ran", hook="relocate", status=75)) > 1, "the silent manager is asked again", 120)
        assert made.witness.running_on("db") == made.witness.running_on("web") == []
        assert "the manager has not chosen" in n3.cli("vm", "show", "web").stdout
        facts = json.loads(n2.cli("hooks", "run", "relocate", "--dry-run").stdout.partition("input: ")[2])
        assert ([vm["name"] for vm in facts["vms"]], [node["id"] for node in facts["nodes"]]) == (["db", "web"], [2, 3])

        nodes = n2.path(f"{MGRCTL}.nodes")
        nodes.write_text(f"id=12 ip={n2.address} active=off countvm=0\nid=13 ip={n3.address} countvm=4 maxvmcount=\n")
        for name in ("db", "web"):
            made.runs_on(name, n3)
        assert set(n2.path(f"{MGRCTL}.calls").read_text().splitlines()) == {"-m vmmgr vmhostnode"}
