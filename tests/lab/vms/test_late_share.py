"""The host boots before its NAS. A bind mount whose source appears late is the share, and the settings name it by a link."""

from lab.hypervisor import domain_xml
from lab.install.test_everyday import reboot, shell
from lab.install.test_package import install
from lab.machine import SHARED
from lab.stories import status
from lab.vm_stories import vms
from lab.waiting import wait_for

SHARE = "/var/lib/nas"
ODD = "/var/lib/my nas-1\\ä%"
LINK = "/var/lib/vms"
SERVER_UP = f"ln -s {SHARED} /run/export"
UNIT = f"""
[Unit]
AssertPathExists=/run/export
[Mount]
What=/run/export
  Where = {ODD.replace("%", "%%")}
Options=bind
[Install]
WantedBy=multi-user.target
"""


def test_a_share_of_fstab_is_mounted_when_its_server_is_back(machine_can):
    def attach(cluster):
        line = f"rm -f /etc/fstab; echo /run/export {SHARE} none bind >/etc/fstab"
        shell(cluster.node(1))(f"{line}; {SERVER_UP}; mkdir {SHARE}; ln -s nas {LINK}; mount {SHARE}")

    with vms(nodes=1, verdict=False, vms={"shared_storage": [LINK]}, before=attach) as made:
        node = made.node(1)
        storage = made.cluster.storage
        storage.create_image("web")
        node.hypervisor.define("web", domain_xml("web", f"{SHARE}/web.img"))
        node.hypervisor.virsh("start", "web")
        made.cared_for("web")
        wait_for(lambda: storage.counts("web").starts, "the guest has booted")
        node.power_off()
        node.power_on(start=True)
        wait_for(lambda: status(node).get("health", {}).get("storages"), "the missing share is shown")
        shell(node)(SERVER_UP)
        wait_for(lambda: storage.counts("web").starts == 2, "the VM runs again")


def test_a_mount_unit_is_started_late_and_outlasts_the_daemon(rack, package):
    (host,) = rack.add_hosts(1, "vms")
    sh = shell(host)
    install(host, package)
    unit = sh(f"systemd-escape --path --suffix=mount '{ODD}'").strip()
    host.path(f"/etc/systemd/system/{unit}").write_text(UNIT)
    sh(f"{SERVER_UP}; systemctl enable --now '{unit}'")
    sh(f"corolistener init --yes --vms qemu:///system --shared-storage '{ODD}'")
    reboot(host)
    wait_for(lambda: "is not mounted" in sh("corolistener status || :"), "the missing share is shown", every=0.5)
    sh(SERVER_UP)
    wait_for(lambda: "corolistener-storage" in sh(f"systemctl show -P Before '{unit}'"), "it is mounted", every=0.5)
    reboot(host)
    journal = sh("journalctl --no-pager --boot -1")
    assert journal.rindex("Stopped corolistener.service") < journal.rindex(f"Unmounting {unit}")
