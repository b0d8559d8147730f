"""A backup holds a VM's mirror open, with real libvirt and QEMU. A loop device has the names of the mirror."""

import contextlib
import os
import subprocess

import pytest

from lab import disk
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.stories import assert_refused
from lab.vm_stories import vms
from lab.vms.common import (
    CALM,
)
from lab.vms.migrations import (
    FENCING,
    assert_ends_on,
    await_label,
    refusal,
)
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
OWN_DEV = """
set -e
mkdir /run/dev
mount -t tmpfs -o mode=755 dev /run/dev
cp -ax /dev/. /run/dev
for each in pts shm; do mount --bind /dev/$each /run/dev/$each; done
mknod /run/dev/drbd7400 b {major} {minor}
mkdir -p /run/dev/mirror
ln -s /dev/drbd7400 /run/dev/mirror/data
mount --make-rprivate /run/dev
umount --lazy /dev
mount --rbind /run/dev /dev
"""
"""The nodes of the lab have this machine's /dev, which must stay unchanged."""
DISK = """<disk type='block' device='disk'>
  <driver name='qemu' type='raw'/><source dev='/dev/mirror/data'/><target dev='vdb' bus='virtio'/>
</disk>"""


@pytest.fixture
def made(tmp_path):
    """`web` runs on n2."""
    if why := disk.cannot():
        pytest.skip(why)
    with contextlib.closing(disk.SharedDisk(tmp_path, faults=False)) as shared:

        def add_mirror(cluster):
            number = os.stat(shared.device(cluster.node(1))).st_rdev
            for node in cluster.nodes:
                node.run(["sh", "-c", OWN_DEV.format(major=os.major(number), minor=os.minor(number))])

        storages = {"shared_storage": [SHARED, "/dev/mirror"]}
        with vms(timers=CALM, fencing=FENCING, disk_faults=False, before=add_mirror, vms=storages) as site:
            n2 = site.node(2)
            site.cluster.storage.create_image("web")
            n2.hypervisor.define("web", domain_xml("web").replace("</disk>", f"</disk>{DISK}"))
            n2.hypervisor.virsh("start", "web")
            wait_for(lambda: site.witness.starts("web"), "web has booted")
            site.cared_for("web")
            await_label(n2, "web")
            yield site


def test_no_migration_begins_until_the_backup_has_ended(made):
    n1, n2, n3 = made.on
    backup = n2.popen(["sh", "-c", "echo $$; exec dd if=/dev/mirror/data"], stdout=subprocess.PIPE)
    pid = int(os.read(backup.stdout.fileno(), 100).partition(b"\n")[0])  # dd then waits at the full pipe
    why = f"process {pid} (dd) holds the mirror data open"

    assert why in assert_refused(n1, "vm", "migrate", "web", "--to", "n3")
    assert "not known to lock" in refusal(n2, n3, "", "web")
    drain = n1.cli("drain", "n2", check=False, timeout=300)
    assert drain.returncode == 1
    assert why in drain.stderr
    n1.cli("maintenance", "n2", "off")
    assert_ends_on(made, "web", [n2], boots=1)
    assert "initiating migration" not in n2.path("/var/log/libvirt/qemu/web.log").read_text()

    backup.stdout.close()
    backup.wait(30)
    n1.cli("vm", "migrate", "web", "--to", "n3")
    assert_ends_on(made, "web", [n3], boots=1)
