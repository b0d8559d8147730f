"""libvirt's hook knows a VM by its UUID and by its disks (safety rules 1 and 9)."""

import uuid

import pytest

from lab.hypervisor import NAMESPACE, domain_xml
from lab.machine import LabError
from lab.stories import noted, status
from lab.vm_stories import vms
from lab.vms.common import CALM
from lab.waiting import wait_for

UNLOCKED = ("file.locking=off", "share-rw=on")


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def uuid_of(name: str) -> str:
    return str(uuid.uuid5(NAMESPACE, name))


def test_the_hook_knows_a_vm_by_its_uuid_and_its_disk_and_is_missed() -> None:
    with vms(timers=CALM, fencing={"agent": None}) as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        managed = n1.path("/var/lib/corolistener/managed")
        wait_for(lambda: "web.img" in managed.read_text(), "n1 has read the VM's disks from its definition")
        again = domain_xml("again", image="/var/lib/shared/web.img", unlocked=UNLOCKED).replace(
            uuid_of("again"), uuid_of("web")
        )
        n1.hypervisor.define("again", again)
        with pytest.raises(LabError, match="on n3"):
            n1.hypervisor.virsh("start", "again")
        n1.hypervisor.virsh("undefine", "again")
        n1.hypervisor.define("rescue", domain_xml("rescue", image="/var/lib/shared/web.img"))
        with pytest.raises(LabError, match="a disk of it belongs to web"):
            n1.hypervisor.virsh("start", "rescue")
        n1.path("/var/lib/corolistener/managed").unlink()
        with pytest.raises(LabError, match="a disk of it belongs to web"):
            n1.hypervisor.virsh("start", "rescue")
        made.start("other", n1)
        assert made.witness.running_on("web") == ["n3"]
        assert "web" in n1.path("/var/lib/corolistener/managed").read_text(), "the list is there again"

        assert status(n1)["hook"] == "called"

        n3.path("/etc/libvirt/hooks/qemu.d/corolistener").unlink()
        n1.cli("vm", "relocate", "other", "--to", "n3", timeout=120)
        wait_for(lambda: noted(n3, "hook-silent", vm="other"), "n3 logs that the hook was not called")
        assert "libvirt does not call the hook" in n3.cli("check", check=False).stdout
        assert not noted(n1, "hook-silent")
