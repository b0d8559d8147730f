"""What worked on a libvirt host before `init` works after it, and after it is undone."""

import pytest

from corolistener.cli.common.libvirt_defaults import LINES, QEMU_CONF
from lab import everyday, guest
from lab.cluster import CHECKOUT, wait_for
from lab.hypervisor import domain_xml
from lab.install.test_install_vms import running_vms, start_vm
from lab.install.test_package import HOOK, install
from lab.machine import SHARED
from lab.packages import BUILD_LIMIT_S
from lab.stories import CONF

INIT = f"init --yes --name lab --vms qemu:///system --shared-storage {SHARED}"
LOCAL = "/var/lib/libvirt/images"
LATE_LABEL = "vm-failed operation=mark"
"""A known fault: the daemon logs this needless error if a user destroys a VM right after its start, before it has its label."""


def shell_on(machine):
    path = f"PATH=/usr/sbin:/usr/bin:{CHECKOUT}/.venv/bin"
    return lambda lines: machine.run(["env", path, "sh", "-ec", lines], timeout=BUILD_LIMIT_S).stdout


@pytest.fixture
def host(rack, package):
    (host,) = rack.add_hosts(1, "everyday")
    install(host, package)
    return host


def reboot(host):
    host.run(["systemctl", "reboot"], check=False)
    wait_for(lambda: not host.on, "the host has shut down")
    host.power_on()


def test_the_whole_day(host):
    sh = shell_on(host)
    files = sh(f"cat {CONF} {QEMU_CONF}")
    sh(f"corolistener {INIT}")
    assert everyday.failures(sh, "managed", SHARED, managed=True) == {}
    assert everyday.failures(sh, "local", LOCAL, everyday.SHORT) == {}
    sh("apt-get purge -y corolistener")
    reboot(host)
    assert sh(f"cat {CONF} {QEMU_CONF}") == files
    assert sh("systemctl is-active corosync libvirt-guests").split() == ["active", "active"]
    assert everyday.failures(sh, "purged", SHARED, everyday.SHORT[:1]) == {}


@pytest.mark.quiet(LATE_LABEL, "hypervisor-away")  # libvirtd is restarted
def test_a_host_of_an_earlier_release_is_restored_by_one_command(host, rack):
    sh = shell_on(host)
    sh(f"corolistener {INIT}")
    host.path(QEMU_CONF).write_bytes(host.path(QEMU_CONF).read_bytes() + LINES)
    sh("systemctl disable --now libvirt-guests; systemctl restart libvirtd")
    start_vm(rack, host, "web")
    assert "Permission denied" in str(everyday.failures(sh, "old", SHARED, everyday.SHORT[:1]))
    (warning,) = (line for line in sh("corolistener check || :").splitlines() if "dynamic_ownership" in line)
    sh(warning.split("`")[1])
    assert everyday.failures(sh, "restored", SHARED, everyday.SHORT, managed=True) == {}
    assert "restore-libvirt" not in sh("corolistener check || :")
    assert ("web" in running_vms(host), rack.storage.counts("web").starts) == (True, 1)


@pytest.mark.quiet("vm-not-moved")  # the only node reboots
def test_libvirt_guests_cares_for_the_unmanaged_vms_only(host, rack):
    sh = shell_on(host)
    host.path("/etc/default/libvirt-guests").write_text("ON_BOOT=start\nON_SHUTDOWN=suspend\n")
    sh(f"corolistener {INIT}")
    image = f"{LOCAL}/local.img"
    host.path(image).write_bytes(guest.image())
    host.path("/root/local.xml").write_text(domain_xml("local", image, kvm=False))
    sh("virsh define /root/local.xml; virsh start local")
    start_vm(rack, host, "web")
    wait_for(lambda: guest.counts(host.path(image)).starts, "the local guest has booted")

    reboot(host)
    assert "Suspending local: done" in sh("journalctl --no-pager --boot -1")
    wait_for(lambda: sorted(sh("virsh list --name --state-running").split()) == ["local", "web"], "both run again")
    sh("systemctl stop libvirt-guests")
    assert sh("virsh list --name --state-running").split() == ["web"]


@pytest.mark.quiet("disarmed")  # `leave --forget` under a running VM
def test_init_is_undone_and_repeated_with_another_address(host, rack):
    sh = shell_on(host)
    rack.storage.create_image("web")
    host.path("/root/web.xml").write_text(domain_xml("web", kvm=False))
    sh("virsh define /root/web.xml; virsh autostart web; virsh start web")
    sh("ip link add side up type bridge; ip address add 10.9.9.1/24 dev side")
    sh(f"corolistener {INIT} --address 10.9.9.1")
    wait_for(lambda: "web" in running_vms(host) and "web" not in sh("virsh list --autostart"), "the VM is managed")
    assert "leave --forget" in sh(f"! corolistener {INIT} --address {host.address} 2>&1")
    sh("corolistener leave --forget --yes")
    assert "web" in sh("virsh list --autostart --state-running")
    assert not host.path(HOOK).exists()
    assert f"corolistener join {host.address}" in sh(f"corolistener {INIT} --address {host.address}")
    wait_for(lambda: "web" in running_vms(host), "the VM is managed again")
    assert rack.storage.counts("web").starts == 1
