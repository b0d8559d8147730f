"""A Linux guest from virt-install, with UEFI, a TPM and a volume of a pool, is drained and fails over with all that it had.

The hosts have Debian 13, because libvirt 9 has no internal snapshots of a UEFI guest, and cannot revert to an external one.
"""

import re

import pytest

from lab import kernel_guest, uefi_guest
from lab.cluster import wait_for
from lab.host import TRIXIE
from lab.install.test_everyday import shell_on
from lab.install.test_install import count_members, form_pair
from lab.install.test_install_vms import running_vms
from lab.install.test_package import install
from lab.machine import SHARED

CONSOLE = "/var/log/libvirt/qemu/console"
BOOT = f"uefi,firmware.feature0.name=secure-boot,firmware.feature0.enabled=no,kernel={SHARED}/vmlinuz,initrd={SHARED}/initrd"
CREATE = f"""virsh vol-create-as vms web.qcow2 16M --format qcow2
virt-install --name web --virt-type qemu --memory 256 --vcpus 1 --cpu Westmere --import --osinfo debian11 --network none \
    --graphics none --noautoconsole --disk vol=vms/web.qcow2,cache=none \
    --boot '{BOOT},kernel_args=console=ttyS0 quiet' --tpm default --serial file,path={CONSOLE}"""
BACKUP = """echo '<domainbackup><incremental>{}</incremental><disks><disk name="vda" type="file">
    <target file="/var/lib/libvirt/images/increment"/></disk></disks></domainbackup>' >/tmp/backup
virsh backup-begin web /tmp/backup
for _ in $(seq 300); do virsh domjobinfo web | grep -q None && break; sleep 0.2; done
virsh domjobinfo web --completed | grep Completed"""


def secrets(host):
    def printed():
        return re.search(r"variable=(\w*) tpm=(\w*)\.", host.path(CONSOLE).read_text(errors="replace"))

    return wait_for(printed, "the guest has booted", 300, 1).groups()


def await_records(host):
    listed = "virsh snapshot-list web --name; virsh checkpoint-list web --name"
    wait_for(lambda: shell_on(host)(listed).split() == ["before", "monday"], "libvirt lists the records", every=0.5)


def test_a_guest_keeps_all_that_it_had(rack, package):
    if reason := kernel_guest.cannot():
        pytest.skip(f"no guest here: {reason}")
    if not TRIXIE.with_name("everyday").exists():
        pytest.skip("needs hosts of both releases: scripts/setup hosts, also with LAB_RELEASE=trixie")
    first, second = rack.add_hosts(2, "everyday", TRIXIE)
    uefi_guest.build(rack.storage.directory)
    for host in (first, second):
        install(host, package)
        shell_on(host)(f"virsh pool-define-as vms dir --target {SHARED}; virsh pool-start vms; virsh pool-autostart vms")
    form_pair(first, second)

    shell_on(first)(CREATE)
    variable, tpm = secrets(first)
    assert (len(variable), tpm) == (16, variable)
    shell_on(first)("corolistener vm migrate web")
    shell_on(second)(f"virsh snapshot-create-as web before --disk-only --diskspec vda,file={SHARED}/web.top")
    shell_on(second)("virsh checkpoint-create-as web monday")
    shell_on(second)(f"corolistener drain {second.name}; corolistener maintenance {second.name} off")
    await_records(first)
    shell_on(first)(BACKUP.format("monday"))

    wait_for(lambda: not any(second.path("/var/lib/libvirt/qemu/nvram").iterdir()), "the former host has nothing left")
    second.path(CONSOLE).write_text("")
    first.power_off()
    wait_for(lambda: count_members(second) == 1, "the host is lost")
    shell_on(second)(f"corolistener fence --confirm {first.name}")
    wait_for(lambda: "web" in running_vms(second), "the VM runs again", every=0.5)
    assert secrets(second) == (variable, tpm)
    await_records(second)

    # QEMU stores a bitmap only when it closes the image. So after any crash, the chain of backups must begin anew.
    assert "broken bitmap" in second.run(["sh", "-ec", BACKUP.format("monday")], check=False).stderr
    shell_on(second)("virsh checkpoint-delete web monday --metadata; virsh checkpoint-create-as web tuesday")
    shell_on(second)(BACKUP.format("tuesday"))

    shell_on(second)("corolistener vm stop web --force; virsh checkpoint-delete web tuesday --metadata")
    shell_on(second)(f"virsh snapshot-revert web before; : >{CONSOLE}; corolistener vm start web")
    assert secrets(second) == (variable, tpm)
