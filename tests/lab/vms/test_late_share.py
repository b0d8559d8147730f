"""The host boots before its NAS. A bind mount whose source appears late is the share."""

from lab.install.test_everyday import reboot, shell_on
from lab.install.test_package import install
from lab.machine import SHARED
from lab.waiting import wait_for

SHARE = "/var/lib/nas"
ODD = "/var/lib/my nas-1\\ä%"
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


def test_a_mount_unit_is_started_late_and_outlasts_the_daemon(rack, package):
    (host,) = rack.add_hosts(1, "vms")
    sh = shell_on(host)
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
