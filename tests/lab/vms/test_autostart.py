"""libvirt fails to start pools and a network at boot."""

import sys

import pytest

from corolistener.effects.vm.autostart import URGENT_S
from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.stories import noted, status
from lab.vm_stories import vms
from lab.vms.test_late_share import SERVER_UP, SHARE
from lab.waiting import assert_stays, wait_for

NETWORK = "<network><name>lan</name><forward mode='open'/><bridge name='lan0'/><dns enable='no'/>{}</network>"
ADDRESS = "<ip address='198.51.100.1' prefix='24'/>"
CARD = "<interface type='network'><source network='lan'/><model type='e1000'/><rom enabled='no'/></interface>"
ISCSIADM = "#!/bin/sh\ntouch /run/asked; exec sleep 120\n"
"""Stands in for open-iscsi, which needs a kernel of its own, and waits this long for a portal that is away."""
PORTAL = "import socket, time; server = socket.create_server(('127.0.0.1', 3260)); time.sleep(120)"


def attach(cluster):
    node = cluster.node(1)
    node.hypervisor.add_drivers("storage", "network")
    shell_on(node)(f"""
        rm -f /etc/fstab
        echo /run/export {SHARE} none bind >/etc/fstab
        {SERVER_UP}
        mkdir {SHARE} {SHARED}/vms {SHARED}/manual {SHARED}/unused
        mkdir -p /var/lib/libvirt/dnsmasq
        mount {SHARE}
    """)


def on_volume():
    xml = domain_xml("web", "IMAGE").replace("<disk type='file'", "<disk type='volume'")
    return xml.replace("file='IMAGE'", "pool='vms' volume='web.img'")


def define(made, node):
    virsh = node.hypervisor.virsh
    node.run(["mv", made.cluster.storage.create_image("web"), f"{SHARED}/vms"])
    for pool in ("vms", "manual", "unused"):
        virsh(f"pool-define-as {pool} dir --target {SHARE}/{pool}; pool-start {pool}")
    virsh("pool-autostart vms; pool-autostart unused")
    node.path("/tmp/lan.xml").write_text(NETWORK.format(ADDRESS))
    virsh("net-define /tmp/lan.xml; net-autostart lan; net-start lan")
    node.path("/tmp/disabled.xml").write_text(
        NETWORK.format(ADDRESS).replace("lan", "disabled").replace("198.51.100", "203.0.113")
    )
    virsh("net-define /tmp/disabled.xml; net-autostart disabled")
    node.hypervisor.define("web", on_volume().replace("</devices>", f"{CARD}</devices>"))


def restart_daemon(node):
    connections = len(noted(node, "hypervisor-connected"))
    node.kill_daemon()
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connections, "the next daemon runs")


def test_what_has_failed_at_boot_is_started_once(machine_can):
    with vms(nodes=1, verdict=False, vms={"shared_storage": [SHARE]}, before=attach) as made:
        made.witness.stop()
        node = made.node(1)
        virsh = node.hypervisor.virsh
        define(made, node)
        virsh("start", "web")
        made.cared_for("web")

        node.power_off()
        node.power_on()
        node.ip("address add 198.51.100.2/24 dev vmbr0")
        node.ip("address add 203.0.113.2/24 dev vmbr0")
        node.start_all(pull=False)
        wait_for(lambda: len(noted(node, "autostart-waits")) == 4, "two pools and two networks wait")
        restart_daemon(node)
        virsh("net-autostart disabled --disable")
        shell_on(node)(SERVER_UP)
        node.ip("address delete 203.0.113.2/24 dev vmbr0")
        node.ip("address delete 198.51.100.2/24 dev vmbr0")
        wait_for(node.hypervisor.running, "the VM runs again", every=1)
        assert virsh("pool-list --name").split() == ["vms"]

        virsh("pool-destroy vms; net-destroy lan")
        node.path("/run/corolistener/autostart-pools").unlink()  # as after an upgrade from 0.4.1
        restart_daemon(node)
        assert_stays(
            lambda: not virsh("pool-list --name; net-list --name").split(),
            "what the user has stopped stays so",
            URGENT_S + 1,
            every=1,
        )


@pytest.mark.long
def test_a_pool_whose_server_is_away_does_not_cost_the_node_its_hypervisor(machine_can):
    with vms(nodes=1, verdict=False, vms={"shared_storage": [SHARED, "pool:san"]}, before=attach) as made:
        made.witness.stop()
        node = made.node(1)
        source = "--source-host 127.0.0.1 --source-dev iqn.2020-01.example:san"
        node.hypervisor.virsh(f"pool-define-as san iscsi {source} --target /dev/disk/by-path; pool-autostart san")
        node.power_off()
        node.power_on(start=True)
        wait_for(lambda: noted(node, "autostart-waits"), "the pool waits")
        node.path("/run/more").mkdir()
        node.path("/run/more/iscsiadm").write_text(ISCSIADM)
        shell_on(node)("chmod +x /run/more/iscsiadm; mount -t overlay -o lowerdir=/run/more:/usr/bin overlay /usr/bin")
        losses = noted(node, "hypervisor-away")
        assert_stays(lambda: noted(node, "hypervisor-away") == losses, "libvirt answers", 2 * URGENT_S + 1, every=1)
        assert not node.path("/run/asked").exists(), "libvirt would keep the pool locked"

        node.start("portal", [sys.executable, "-c", PORTAL])
        wait_for(node.path("/run/asked").exists, "libvirt logs in")


@pytest.mark.long
@pytest.mark.parametrize("below", ["", "/vms"], ids=["active-but-empty", "inactive"])
def test_a_late_share_is_declared_only_by_its_pool(machine_can, below):
    with vms(nodes=1, verdict=False, vms={"shared_storage": ["pool:vms"]}, before=attach) as made:
        made.witness.stop()
        node = made.node(1)
        node.run(["mv", made.cluster.storage.create_image("new"), f"{SHARED}{below}/web.img"])
        node.hypervisor.virsh(f"pool-define-as vms dir --target {SHARE}{below}; pool-start vms; pool-autostart vms")
        node.hypervisor.define("web", on_volume())
        node.hypervisor.virsh("start", "web")
        made.cared_for("web")
        node.power_off()
        node.power_on(start=True)
        wait_for(lambda: status(node).get("health", {}).get("storages"), "the missing share is shown", every=0.5)
        shell_on(node)(SERVER_UP)
        wait_for(node.hypervisor.running, "the VM runs again", every=1)
