"""A node loses its lease during a dump whose pause does not show that libvirt will resume the guest (safety rule 11)."""

import os

import pytest

from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.stories import noted
from lab.vm_stories import vms
from lab.vms.common import (
    CALM,
)
from lab.vms.migrations import (
    FENCING,
    await_label,
)
from lab.waiting import assert_stays, wait_for

HELPER = "/usr/lib/libvirt/libvirt_iohelper"
pytestmark = pytest.mark.usefixtures("machine_can")
NOISE = ("-device", f"loader,file={SHARED}/noise,addr=0x200000,force-raw=on")
WATCHDOG = "<watchdog model='ib700' action='dump'/></devices>"
SLOW_DISK = f"""
cat >/tmp/slow <<END
#!/usr/bin/python3
import os, time
while os.read(0, 16384):
    time.sleep(0.2)
END
chmod +x /tmp/slow
mount --bind /tmp/slow {HELPER}
"""
"""A dump of the noise then takes 100 s."""


def state(node, name):
    return node.hypervisor.virsh("domstate", "--reason", name).strip()


def test_a_suspend_counts_only_after_the_dump():
    with vms(timers=CALM, fencing=FENCING, disk_faults=False, dogs=True) as made:
        cluster = made.cluster
        (cluster.storage.directory / "noise").write_bytes(os.urandom(8 << 20))
        hosts = {"live": made.node(2), "dog": made.node(3)}
        for name, node in hosts.items():
            cluster.storage.create_image(name)
            node.hypervisor.define(name, domain_xml(name, arguments=NOISE).replace("</devices>", WATCHDOG))
            node.hypervisor.virsh("start", name)
            await_label(node, name)
            shell_on(node)(SLOW_DISK)
        with hosts["live"].popen(["virsh", "-c", "qemu:///system", "dump", "--live", "live", "/tmp/dump"]):
            hosts["dog"].hypervisor.virsh("qemu-monitor-command", "--hmp", "dog", "o /b 0x443 14")
            wait_for(lambda: state(hosts["dog"], "dog") == "paused (watchdog)", "the guest's watchdog has fired")
            wait_for(lambda: "Dump" in hosts["live"].hypervisor.ask("domjobinfo", "live").stdout, "the live dump has begun")
            cluster.cut()
            wait_for(lambda: noted(hosts["live"], "vm-suspended"), "the running guest is suspended", 60)
        assert noted(hosts["live"], "vm-job-aborted", vm="live", job="dump")
        wait_for(lambda: noted(hosts["dog"], "vm-failed", operation="suspend"), "libvirt cannot abort a watchdog's dump")
        assert not noted(hosts["dog"], "vm-suspended")
        assert_stays(lambda: state(hosts["live"], "live") == "paused (user)", "the guest stays paused", 3)
