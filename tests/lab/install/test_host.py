"""Hosts of the lab: a whole Debian with systemd, a network of their own, and nothing left when their process has ended."""

import re
import signal
import subprocess
import sys

from lab import host
from lab.cluster import CHECKOUT, Cluster, wait_for
from lab.machine import stat

# Makes a host and waits until it is killed.
OWNER = """
import time
from lab.cluster import Cluster
cluster = Cluster(nodes=0, conf="").up()
print(cluster.add_hosts(1)[0].init.pid, flush=True)
time.sleep(600)
"""


# Bits of capabilities(7), from linux/capability.h.
CAPABILITIES = {
    "sys_module": 16, "sys_rawio": 17, "sys_time": 25, "mknod": 27, "mac_admin": 33,
    "audit_control": 30, "syslog": 34, "wake_alarm": 35, "audit_read": 37,
}  # fmt: skip


def test_a_host_reaches_neither_the_world_nor_this_machines_kernel(rack: Cluster) -> None:
    """It has no route out of the lab. Neither its systemd nor a command of a test may set the clock or the kernel's settings.

    This only reads what is permitted: if it tried, an error in the lab would change this machine.
    """
    (alone,) = rack.add_hosts(1)
    assert alone.state() == "running"
    assert alone.run(["ip", "route", "get", "192.0.2.1"], check=False).returncode != 0
    assert alone.run(["test", "-w", "/proc/sys/vm/swappiness"], check=False).returncode == 1
    forbidden = sum(1 << CAPABILITIES[name] for name in host.FORBIDDEN)
    in_shell = subprocess.run(alone.enter("cat", "/proc/self/status"), capture_output=True, text=True, check=True).stdout
    for status in (alone.run(["cat", "/proc/1/status", "/proc/self/status"]).stdout, in_shell):
        found = re.findall(r"^Cap(?:Prm|Eff|Bnd):\s*(\w+)$", status, re.MULTILINE)
        assert found
        assert not [each for each in found if int(each, 16) & forbidden]


def test_a_host_dies_with_the_process_that_made_it(rack: Cluster) -> None:
    """The next host removes its cgroup."""
    with subprocess.Popen([sys.executable, "-c", OWNER], cwd=CHECKOUT / "tests", stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout
        pid = int(owner.stdout.readline())
        owner.send_signal(signal.SIGKILL)
    wait_for(lambda: stat(pid) is None, "the host's systemd has ended")
    rack.add_hosts(1)
    listed = ["unshare", "--mount", "sh", "-ec", "mount -t cgroup2 cgroup2 /mnt; ls /mnt"]
    assert f"corolab-{owner.pid}-" not in subprocess.run(listed, capture_output=True, text=True, check=True).stdout
