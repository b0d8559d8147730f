"""A node dies under a VM with a `<transient/>` disk, and leaves the disk's overlay on the share."""

import fcntl

from corolistener.core.vms.parts.failures import STARTS_MOST
from lab.hypervisor import domain_xml
from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import wait_for


def test_the_vm_comes_back_when_the_overlay_is_no_longer_locked(machine_can):
    with vms(nodes=1, verdict=False) as made:
        node = made.node(1)
        storage = made.cluster.storage
        storage.create_image("web")
        node.hypervisor.define("web", domain_xml("web").replace("</disk>", "<transient/></disk>"))
        node.hypervisor.virsh("start", "web")
        made.cared_for("web")
        node.power_off()
        with (storage.directory / "web.img.TRANSIENT-web").open("rb") as overlay:
            fcntl.lockf(overlay, fcntl.LOCK_SH, 1, 100)  # as QEMU does
            node.power_on(start=True)
            wait_for(lambda: len(noted(node, "vm-failed")) >= STARTS_MOST, "the start fails again and again")
        made.runs_on("web", node)
        assert not noted(node, "vm-given-up")
        assert storage.counts("web").starts == 0, "the image itself is unchanged"
