"""An update restarts corosync, and with it the daemon, on a slow host."""

from lab.stories import noted
from lab.vm_stories import QUICK, vms
from lab.waiting import stays, wait_for


def test_an_announced_restart_is_not_fenced_but_a_crash_is(machine_can):
    with vms(timers={"token": 3000, "coefficient": 0}, fencing={"hold_s": 0}) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.cli("prepare-restart")
        n3.stop_daemon()
        n3.stop_corosync()
        wait_for(lambda: noted(n1, "left", node=3), "the node is lost")
        stays(lambda: not noted(n1, "fencing"), "it is not fenced", 2 * QUICK["restart_ms"] / 1000)
        n3.start_corosync(wait=True)
        n3.start_daemon()
        wait_for(lambda: made.capable(n3), "the node is back")
        made.runs_on("web", n3)
        assert made.witness.starts("web") == 1

        n3.kill_daemon()
        wait_for(lambda: noted(n1, "fencing"), "the node is fenced")
        assert ["reason=leave" in line for line in noted(n1, "daemon-gone", node=3)] == [True, False]
