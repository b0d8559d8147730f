"""The guide's tasks for VMs that need a whole Debian: bringing them in, devices of the host, and the backup job."""

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator
from datetime import date, timedelta
from pathlib import Path

import pytest

from lab import guest, kernel_guest, manual, receivers, uefi_guest
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_everyday import LOCAL, shell_on
from lab.install.test_install import form_pair
from lab.install.test_install_vms import running_vms
from lab.install.test_package import install
from lab.install.test_whole_vm import BOOT, CONSOLE, secrets
from lab.machine import SHARED
from lab.manual import Step
from lab.typist import Typist

pytestmark = pytest.mark.long

NEW = "virt-install --virt-type qemu --vcpus 1 --import --graphics none --noautoconsole"
WITH_TPM = f"""{NEW} --name web --memory 256 --cpu Westmere --osinfo debian11 --network none --tpm default \
    --disk {SHARED}/web.qcow2,size=0.016,cache=none --boot '{BOOT},kernel_args=console=ttyS0 quiet' \
    --serial file,path={CONSOLE} --uuid 0b5c1e52-6d0a-4a57-9d0e-3f1a2b3c4d5e"""
PCI = "<hostdev mode='subsystem' type='pci'><source><address bus='0x7f' slot='0x1f' function='0x7'/></source></hostdev>"
NO_FENCING = 1
"""The exit status of `plan` on hosts without a watchdog."""
NIGHTLY = "Back up every night"
TODAY = "/srv/backup/{}/$(date +%F)"
MARK = "-c 'write -P 7 1M 64k'"


def found(first: Host, second: Host, package: Path) -> None:
    for host in (first, second):
        install(host, package)
    form_pair(first, second)


def start_as_cockpit_does(host: Host) -> None:
    """Start web with a disk in the pool default, the network default, an ISO and a snapshot."""
    host.path("/root/web.img").write_bytes(guest.image())
    shell_on(host)(f"""
        qemu-img convert -O qcow2 /root/web.img {LOCAL}/web.qcow2
        truncate -s 1M {LOCAL}/install.iso
        virsh pool-define-as default dir --target {LOCAL}; virsh pool-start default
        virsh net-undefine default
        echo '<network><name>default</name></network>' >/root/net.xml; virsh net-define /root/net.xml; virsh net-start default
        {NEW} --name web --memory 32 --osinfo generic --network network=default --boot hd \
            --disk vol=default/web.qcow2,bus=virtio --disk {LOCAL}/install.iso,device=cdrom,bus=sata
        virsh snapshot-create-as web old
    """)


def bring_in(typist: Typist, first: Host, second: Host) -> None:
    instance = shell_on(first)("virsh domid web")
    *steps, plan = manual.steps("vms", "Bring existing VMs in")
    for step in steps:
        typist.type(step)
    typist.repeat(plan, code=NO_FENCING)
    assert shell_on(first)("virsh domid web") == instance
    assert "bridge='vmbr0'" in shell_on(first)("virsh dumpxml web")
    (remove,) = re.findall(r"`(virsh snapshot-delete .*)`", typist.type("corolistener vm show web", on=second))
    typist.type(remove)
    shell_on(first)(f"rm {LOCAL}/web.qcow2")
    typist.type("corolistener vm migrate web --to n2")
    quoted = re.findall(r"`(virsh (?:change-media|net-).*?)`", manual.section("vms", "Bring existing VMs in"))
    assert len(quoted) == 3
    typist.type("corolistener vm relocate web --to n1 --force")
    typist.type("virsh net-destroy default")
    for command in quoted:
        typist.type(command)


def pass_devices_through(typist: Typist, first: Host) -> None:
    attach, restart, plan = manual.steps("vms", "USB and PCI devices")
    (usb,) = re.findall(r"(?s)```xml\n(.*?)```", manual.section("vms", "USB and PCI devices"))
    first.path("/root/pci.xml").write_text(PCI)
    typist.type("virsh attach-device web pci.xml --config")
    typist.repeat(Step("n1", "corolistener vm list", ["web ...device..."]))
    typist.type("virsh detach-device web pci.xml --config")
    typist.repeat(plan, code=NO_FENCING)

    for host in typist.machines:  # this machine's kernel may have no USB, and libvirt needs the list of devices
        shell_on(host)("mount -t tmpfs none /sys/bus; mkdir -p /sys/bus/usb/devices")
    first.path("/root/usb.xml").write_text(usb)
    typist.type(attach)
    typist.type(f"{restart.command} --force")
    typist.repeat(plan, code=NO_FENCING)
    typist.type("corolistener vm migrate web --to n2")


def test_a_vm_comes_in_without_a_boot_and_gets_devices(rack: Cluster, package: Path) -> None:
    first, second = hosts = rack.add_hosts(2, "everyday")
    start_as_cockpit_does(first)
    found(first, second, package)
    with Typist(hosts) as typist:
        bring_in(typist, first, second)
        pass_devices_through(typist, first)


@contextlib.contextmanager
def mail_server_of(host: Host, directory: Path) -> Iterator[None]:
    command = ["nsenter", "-t", str(host.init.pid), "-n", sys.executable, receivers.__file__, str(directory)]
    with subprocess.Popen(command) as server:
        try:
            wait_for(lambda: ":25 " in shell_on(host)("ss -ltn"), "the mail server listens")
            yield
        finally:
            server.kill()


def run_as_cron(typist: Typist, host: Host, code: int = 0) -> str:
    command = host.path("/etc/cron.d/backup-vms").read_text().partition(" root ")[2].strip()
    return typist.type(f"env -i PATH=/usr/bin:/bin {command}", on=host, code=code)


def days_ago(days: int) -> str:
    return (date.today() - timedelta(days)).isoformat()


def back_up(typist: Typist, first: Host, second: Host) -> None:
    """web runs on n1. n2 has a stopped raw VM with a local disk and an odd name."""
    shell_on(second)(f"""
        truncate -s 2M {LOCAL}/raw; qemu-io -f raw {MARK} {LOCAL}/raw
        {NEW} --name="-it's<odd>" --memory 32 --osinfo generic --network none --disk {LOCAL}/raw --noreboot
    """)
    put, schedule, run, look = manual.steps("backups", NIGHTLY)
    for host in (first, second):
        shell_on(host)(f"mkdir -p {SHARED}/backup /srv/backup /etc/cron.d")
        typist.type(put, on=host)
        typist.type(schedule, on=host)
        assert "/srv/backup is not mounted" in typist.type(run, on=host, code=1)
        shell_on(host)(f"mount --bind {SHARED}/backup /srv/backup")
        assert not typist.type(run, on=host)
    typist.type(look)
    shell_on(second)(f"qemu-img compare {TODAY.format('-it*')}/hda.qcow2 {LOCAL}/raw")
    assert "Permission denied" in typist.type(f"runuser -u libvirt-qemu cat {TODAY.format('web')}/state.tar", code=1)


def keep_and_mail(typist: Typist, second: Host, mailbox: Path) -> None:
    """web has moved to n2, where the other VM has lost its disk."""
    typist.type("corolistener vm migrate web --to n2")
    shell_on(second)(f"""
        rm {LOCAL}/raw
        cd /srv/backup/web; mv {days_ago(0)} {days_ago(13)}; cp -a {days_ago(13)} {days_ago(14)}; mkdir {days_ago(30)}
        cd /srv/backup/-it*; mv {days_ago(0)} {days_ago(20)}; cp -a {days_ago(20)} {days_ago(21)}
    """)
    with mail_server_of(second, mailbox):
        run_as_cron(typist, second, code=1)
    (mail,) = receivers.received(mailbox, "mail")
    assert mail["to"] == ["ops@example.org"]
    assert re.fullmatch(r"-it's<odd>: .*No such file.*\n", mail["body"])
    assert shell_on(second)("ls /srv/backup/web").split() == [days_ago(30), days_ago(13), days_ago(0)]
    assert shell_on(second)("ls /srv/backup/-it*").split() == [days_ago(20), f"{days_ago(0)}.unfinished"]


def boot_secrets(host: Host, command: str) -> tuple[str, ...]:
    host.path(CONSOLE).write_text("")
    shell_on(host)(command)
    wait_for(lambda: "web" in running_vms(host), "web is managed", every=1)
    return secrets(host)


def delete_web(typist: Typist, host: Host) -> None:
    shell_on(host)(f"corolistener vm stop web --force; virsh undefine web --nvram --snapshots-metadata; rm {SHARED}/web*")
    typist.repeat(Step("n1", "corolistener vm list --names | grep -c web", ["0"]), code=1)


def test_the_backup_job_restores_a_vm_with_a_tpm(rack: Cluster, package: Path, tmp_path: Path) -> None:
    if reason := kernel_guest.cannot():
        pytest.skip(f"no guest here: {reason}")
    first, second = hosts = rack.add_hosts(2, "everyday")
    uefi_guest.build(rack.storage.directory)
    found(first, second, package)
    stop, *restore, start = (step for step in manual.steps("backups", "Restore") if step.host == "n1")
    shell_on(first)(f"qemu-img create -f qcow2 {SHARED}/web.qcow2 16M; qemu-io {MARK} {SHARED}/web.qcow2")
    original = boot_secrets(first, WITH_TPM)
    assert (len(original[0]), original[1]) == (16, original[0])
    with Typist(hosts) as typist:
        back_up(typist, first, second)
        keep_and_mail(typist, second, tmp_path)

        # The VM is gone, and returns on the other host.
        delete_web(typist, second)
        typist.type(f"virsh define {TODAY.format('web')}/vm.xml")
        for step in restore:
            typist.type(step)
        assert boot_secrets(first, "virsh start web") == original

        # The VM exists, with another TPM and an overlay.
        delete_web(typist, first)
        shell_on(first)(WITH_TPM)
        wait_for(lambda: "web" in running_vms(first), "web is managed", every=1)
        typist.type("virsh snapshot-create-as web top --disk-only")
        typist.type(f"{stop.command} --force")
        for step in restore:
            typist.type(step)
        typist.type(start)
        assert f"{SHARED}/web.qcow2" not in shell_on(first)("virsh dumpxml web")
        assert "top belongs to the former disk" in typist.type("corolistener vm show web")
        assert boot_secrets(second, f"corolistener vm relocate web --to {second.name} --force") == original
        shell_on(second)(f"qemu-io -r -U -c 'read -P 7 1M 64k' {SHARED}/web-vda-restored.qcow2")
