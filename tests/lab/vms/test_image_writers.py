"""The search of `mirror create --from` for writers, with the real libvirt. These nodes have no DRBD, so it runs by itself."""

import sys

import pytest

from lab.cluster import Node, wait_for
from lab.vm_stories import vms

pytestmark = pytest.mark.long
SEARCH = "import sys; from corolistener.cli.mirror import writers; print(writers.refuse_if_written(None, sys.argv[1:]))"


def found(node: Node, path: str) -> str:
    done = node.run([sys.executable, "-c", SEARCH, path], check=False)
    return done.stdout + done.stderr


def test_a_writer_is_found_on_any_host(machine_can: None) -> None:
    with vms(2, verdict=False) as made:
        n1, n2 = made.cluster.nodes
        image = made.cluster.storage.create_image("web")
        assert found(n1, image) == "[]\n"
        made.start("web", n2, image=False)
        n1.run(["ln", "-s", image, "/tmp/link"])
        assert "the VM web on n2 writes to it" in found(n1, "/tmp/link")
        assert "the VM web on n2 writes to it" in found(n2, image)

        n2.hypervisor.stop()
        assert "the VM web on n2 writes to it" in found(n1, image)
        n2.hypervisor.start()
        wait_for(lambda: n2.cli("vm", "set", "web", "--manage", "no", check=False).returncode == 0, "web is released")
        assert "the VM web on n2 writes to it" in found(n1, image)
        n2.hypervisor.virsh("destroy", "web")
        assert found(n1, image) == "[]\n"
