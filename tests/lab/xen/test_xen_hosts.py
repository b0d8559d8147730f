"""Two real Xen hosts, with corosync, the heartbeat disk as arbiter, xen_wdt and one PV guest that counts on its disk.

Everything is slow under two hypervisors, so there is one story, and its timers are long. `pytest -s` shows each step that has
passed. The daemons' logs go to the hosts' consoles, because a command in dom0 costs seconds.

The hosts have Xen 4.17.5, Linux 6.1 and libvirt 9.0. `scripts/test hosts -s -k xen_hosts` takes about half an hour.

Not tried on Xen:
- real hardware, the default timers, other releases of Xen or libvirt, and virtxend;
- systemd in dom0, and Debian's block hotplug script;
- HVM and PVH guests, several guests, network cards, image files, and `activation = "lvm"`;
- the target's wait for the source's report, which only the simulator has played;
- a migration that fails or is interrupted, a guest that crashes, a failed storage, and a restart of libvirtd;
- a lock manager (virtlockd, sanlock), and a cluster that mixes Xen and QEMU.
"""

import re
import time

import pytest

from lab.machine import poll
from lab.xen import hosts
from lab.xen.hosts import GUEST_DISK, HEARTBEAT, LIMIT_S, SLOWER

pytestmark = [pytest.mark.lab, pytest.mark.skipif(bool(hosts.cannot()), reason=f"no Xen here: {hosts.cannot()}")]

SERVICE = (
    b"#!/bin/sh\ncase $1 in start) echo >/run/service;; status) [ -s /run/service ] || exit 3;; *) : >/run/service;; esac\n"
)
TIMERS = {
    "heartbeat_ms": 3000,
    "grace_ms": 20000,
    "hello_ms": 120000,
    "restart_ms": 60000,
    "watchdog_timeout_ms": 100000,
    "beat_ms": 3000,
    "stale_ms": 60000,
    "check_interval_s": 120,
    "self_check_s": 0,
    "storage_timeout_s": 0,
}
SLOW = (
    "sed -i 's/token: .*/token: 10000/;"
    " s/ping_interval: .*/ping_interval: 2000/; s/ping_timeout: .*/ping_timeout: 10000/'"
    " /etc/corosync/corosync.conf; sed -i /etc/corolistener/corolistener.toml "
) + " ".join(f"-e 's/^#{key} = .*/{key} = {value}/'" for key, value in TIMERS.items())
# On so slow a processor, programs with real-time priority would starve libvirtd and each other.
# But libvirtd must yield a little, because it takes all the time that it gets while it encrypts a migration.
START = """set -e
nice -n 5 libvirtd --daemon --listen
virsh list
corosync
chrt --all-tasks --other --pid 0 $(pidof corosync)
mkdir -p /run/corolistener
setpriv --bounding-set -sys_nice corolistener keeper >/dev/console 2>&1 &
setpriv --bounding-set -sys_nice corolistener run >/root/daemon 2>&1 &
tail -F /var/log/corolistener.log >/dev/console 2>/dev/null &
"""
WAITS = 3
"""The exit status of a command whose work is still in progress."""


class Story:
    def __init__(self, first, second):
        self.x1, self.x2, self.directory, self.began = first, second, first.directory, time.monotonic()
        self.read = {first: 0, second: 0}

    def log(self, host):
        """Return what the host has logged in this step."""
        return host.console.read_bytes()[self.read[host] :].decode(errors="replace")

    def until(self, condition, what):
        if not poll(condition, LIMIT_S, 0.5):
            logs = "\n".join(f"--- {host.name}\n{self.log(host)[-6000:]}" for host in self.read)
            raise AssertionError(f"not within {LIMIT_S} s: {what}\n{logs}")

    def logged(self, host, pattern):
        self.until(lambda: re.search(pattern, self.log(host)), f"{host.name} logs {pattern}")

    def count(self):
        return hosts.counts(self.directory)[1]

    def counts(self, starts):
        """Wait until the guest counts in its boot number `starts`."""
        self.until(lambda: hosts.counts(self.directory)[0] >= starts, f"boot {starts} of the guest")
        before = self.count()
        self.until(lambda: self.count() >= before + 4, "the guest counts")
        assert hosts.counts(self.directory)[::2] == (starts, 0), "no other boot, and never two instances on the disk"

    def labelled(self, host):
        self.until(lambda: "generation=" in host.attempt("sleep 5; cat /run/libvirt/libxl/web.xml")[1], "the label")

    def passed(self, step):
        print(f"{time.monotonic() - self.began:5.0f} s  passed: {step}", flush=True)
        self.read = {host: host.console.stat().st_size for host in self.read}


def init_and_join(story):
    x1, x2 = story.x1, story.x2
    for host in (x1, x2):
        host.run("cat >/usr/local/bin/service; chmod 755 /usr/local/bin/service", SERVICE)
    status, said = x1.attempt(
        f"corolistener init --yes --timeout 1 --address {x1.address} --hook /usr/local/bin/service --disk {HEARTBEAT}"
        f" --vms xen:///system --shared-storage {GUEST_DISK}"
    )
    assert (status, "wrote /etc/libvirt/hooks/libxl.d/corolistener" in said, "QEMU" in said) == (WAITS, True, False), said
    x1.run(f"{SLOW}\n{START}")
    story.logged(x1, "hypervisor-connected .*vms=0")
    token = x1.run("corolistener init --yes").split()[-1]
    status, said = x2.attempt(f"corolistener join --yes --timeout 1 {x1.address}", token.encode())
    assert (status, "libxl.d/corolistener" in said) == (WAITS, True), said
    x2.run(f'sed -i \'s,^#device = "/dev/disk.*,device = "{HEARTBEAT}",\' /etc/corolistener/corolistener.toml\n{START}')
    story.logged(x2, "hypervisor-connected .*vms=0")


def adoption(story):
    story.x1.run("virsh 'define /root/web.xml; start web'")
    story.logged(story.x1, "vm-placed .*web")
    story.labelled(story.x1)
    story.counts(1)
    assert "Domain-0" not in story.x1.run("corolistener vm list")


def a_reboot_of_the_guest(story):
    """libvirt is silent during the reboot. After a timeout, the daemon reconnects, and asks for the start itself."""
    hosts.reboot_guest(story.directory)
    story.counts(2)
    story.labelled(story.x1)
    log = story.log(story.x1)
    assert not re.search("vm-(placed|crashed|stopped|rogue)", log)
    assert "vm-started" not in log.partition("hypervisor-away")[0]


def a_refused_second_start(story):
    story.x2.run("virsh define /root/web.xml")
    status, said = story.x2.attempt("virsh start web")
    assert (status, "web belongs on x1" in said) == (1, True), said
    story.counts(2)


def live_migration(story):
    story.x1.run(f"corolistener vm migrate web --to x2 --timeout {(LIMIT_S - 60) // SLOWER}")
    story.counts(2)
    assert ("web" in story.x1.run("xl list"), "web" in story.x2.run("xl list")) == (False, True)
    assert "generation=" not in story.x2.run("cat /etc/libvirt/libxl/web.xml"), "the definition has no label"


def loss_of_quorum(story):
    """Before the cut, libvirt is made to believe that the guest is paused. It would answer a suspend without doing anything."""
    x1, x2 = story.x1, story.x2
    story.until(lambda: "the heartbeat disk is ready" in x1.attempt("corolistener status")[1], "the disk is the arbiter")
    x2.run("virsh suspend web; xl unpause web")
    story.counts(2)
    for host, other in ((x1, x2), (x2, x1)):
        host.run(f"ip route add blackhole {other.address}")
    story.logged(x2, "vm-suspended")
    story.logged(x1, "proof=disk")
    assert "web" not in x2.run("xl list")
    story.logged(x1, "vm-resumed")
    story.counts(3)
    for host, other in ((x1, x2), (x2, x1)):
        host.run(f"ip route del blackhole {other.address}")
    story.logged(x1, "arbiter-free")


def loss_of_a_host(story):
    story.x1.power_off()
    story.logged(story.x2, "(?s)proof=watchdog.*vm-resumed")
    story.counts(4)


STEPS = (init_and_join, adoption, a_reboot_of_the_guest, a_refused_second_start, live_migration, loss_of_quorum, loss_of_a_host)


@pytest.mark.alone
def test_a_guest_is_protected_on_two_xen_hosts(tmp_path):
    with hosts.pair(tmp_path) as both:
        story = Story(*both)
        story.passed("boot")
        for step in STEPS:
            step(story)
            story.passed(step.__name__.replace("_", " "))
