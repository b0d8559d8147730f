"""/run of one host is full while a VM stops there. Every view shows that, and nothing is left behind."""

import pytest

from lab.machine import SHARED
from lab.stories import status
from lab.vm_stories import lines_of_check, vms
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
SMALL = """
mkdir -p /tmp/small /run/vm
mount -t tmpfs -o size=16m,nr_inodes=1000,mode=755 small /tmp/small
for kept in lab vm; do mkdir /tmp/small/$kept; mount --rbind /run/$kept /tmp/small/$kept; done
mount --rbind /tmp/small /run
"""
FILL = "mkdir /run/junk; cat /dev/zero >/run/junk/log; touch $(seq -f /run/junk/%g 1000)"


def small_run(cluster):
    """The lab reaches the sockets of n2 through links."""
    n2 = cluster.node(2)
    n2.run(["sh", "-ec", SMALL])
    for name in ("corolistener", "libvirt"):
        n2.path(f"/run/{name}").symlink_to(f"/proc/{n2.init.pid}/root/run/{name}")


def reports(node):
    return [each["node"] for each in status(node)["problems"] if each["code"] == "run-full"]


@pytest.mark.long
def test_a_vm_that_stops_meanwhile_can_return():
    with vms(nodes=2, before=small_run, timers={"token": 3000, "coefficient": 0}) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n2)
        assert "No space left" in n2.run(["sh", "-c", FILL], check=False).stderr
        assert any(line.startswith("error    room: /run: ") for line in lines_of_check(n2))
        wait_for(lambda: reports(n1) == [2], "n2 has reported the finding")
        assert "n2 is short of room for runtime files: /run: " in n1.cli("status", check=False).stdout

        n1.cli("vm", "stop", "web", "--force")
        wait_for(lambda: f"{SHARED}/web" not in n2.run(["findmnt", "-l"]).stdout, "the image has no mount over it")
        n2.run(["rm", "-r", "/run/junk"])
        lines_of_check(n2)
        wait_for(lambda: not reports(n1), "the problem is over")
        n1.cli("vm", "start", "web", "--on", "n2")
        made.runs_on("web", n2)
