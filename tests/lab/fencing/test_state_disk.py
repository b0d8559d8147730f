"""The state disk of one of two real nodes fills up, and then becomes read-only. The other node goes on, and no VM is harmed."""

import pytest

from lab.cluster import Cluster, Node, wait_for
from lab.pairs import pair, restarts_a_crashed_vm, survivable, whole
from lab.stories import noted, status
from lab.vm_stories import cared_for

pytestmark = pytest.mark.usefixtures("machine_can")
STATE = "/var/lib/corolistener"


def small_disk(cluster: Cluster) -> None:
    cluster.node(2).run(["sh", "-ec", f"mkdir -p {STATE}; mount -t tmpfs -o size=16m,mode=0700 tmpfs {STATE}"])


def restart(node: Node, meanwhile: str = "true") -> None:
    """Restart the daemon as an upgrade does."""
    joined = len(noted(node, "ledger-open"))
    node.cli("prepare-restart")
    node.stop_daemon()
    node.run(["sh", "-ec", meanwhile])
    node.start_daemon(supervised=True)
    wait_for(lambda: len(noted(node, "ledger-open")) > joined, f"{node.name} is back")


def committed(node: Node) -> bool:
    return bool(status(node)["ledger"]["committed"])


def test_a_full_and_then_read_only_disk_on_one_of_two() -> None:
    with pair(before=small_disk) as made:
        n1, n2 = made.cluster.nodes
        for name, node in (("web", n1), ("own", n2)):
            made.cluster.storage.create_image(name)
            node.hypervisor.define(name)
            node.hypervisor.virsh("start", name)
            cared_for([n1], name)  # the lab cannot look into the small disk
        own = n2.hypervisor.processes()["own"]

        n2.run(["sh", "-c", f"cat /dev/zero >{STATE}/log"], check=False)
        for node in (n1, n2):
            wait_for(lambda node=node: "n2 cannot write" in node.cli("status", check=False).stdout, f"{node.name} names it")
        assert "n2 cannot write" in n1.cli("check", check=False).stdout
        assert not survivable(n1, n1)
        assert "takes no VMs" in n1.cli("vm", "migrate", "web", "--to", "n2", check=False).stderr
        restart(n1)
        wait_for(lambda: committed(n1), "the ledger of n2 lives on its reserve")
        assert not noted(n2, "ledger-not-stored")

        restart(n2, f"mount -o remount,ro {STATE}")
        wait_for(lambda: noted(n1, "ledger-abstains", node=2) and committed(n1), "n1 commits without n2")
        assert n2.path("/run/corolistener/abstains").exists()
        restarts_a_crashed_vm(made, n1, "web")
        assert survivable(n1, n2)

        n2.run(["sh", "-ec", f"mount -o remount,rw {STATE}; rm {STATE}/log"])
        whole(made.cluster)
        wait_for(lambda: not n2.path("/run/corolistener/abstains").exists(), "n2 has its rights again")
        assert n2.hypervisor.processes()["own"] == own
        assert not noted(n2, "vm-suspended")
        assert not made.power.switches
