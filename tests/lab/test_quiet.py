"""The check behind the mark `quiet` finds a real daemon's warning."""

import pytest

from lab.install.test_everyday import INIT, reboot, shell_on
from lab.install.test_package import install
from lab.quiet import expecting
from lab.stories import CALM, noted
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.waiting import wait_for


def test_a_warning_fails_unless_it_is_expected(machine_can):
    def story():
        with vms(nodes=1, conf=encrypted_conf, timers=CALM) as made:
            node = made.node(1)
            node.hypervisor.restart()
            wait_for(lambda: noted(node, "hypervisor-away"), "the daemon warns")

    with (
        expecting("hypervisor-away uri=qemu:///system"),
        pytest.raises(AssertionError, match="n1: hypervisor-away"),
        expecting("vm-crashed", "hypervisor-away uri=xen:///system"),
    ):
        story()


def test_a_story_without_a_log_proves_nothing():
    with pytest.raises(AssertionError, match="no daemon's log"), expecting():
        pass


def test_a_warning_on_a_host_outlasts_a_purge_and_a_reboot(rack, package):
    (host,) = rack.add_hosts(1, "vms")
    install(host, package)
    sh = shell_on(host)
    sh(f"corolistener {INIT}")
    wait_for(lambda: "hypervisor-connected" in host.journal(), "the daemon is connected")
    sh("systemctl restart libvirtd")
    wait_for(lambda: "hypervisor-away" in host.journal(), "the daemon warns")
    sh("apt-get purge -y corolistener")
    with pytest.raises(AssertionError, match=f"{host.name}: hypervisor-away"), expecting():
        reboot(host)
