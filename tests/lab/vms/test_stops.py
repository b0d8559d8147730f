"""Stops and restarts of real guests that are paused, sleep, or miss their power button."""

import pytest

from lab.stories import noted
from lab.vm_stories import vms
from lab.vms.common import CALM
from lab.vms.test_vms_requests import executes
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")

DEAF = "0x602 0"
HEARS = "0x602 0x100"
SLEEPS = "0x604 0x2400"


def guest_does(node, name, what):
    """Write to a register of the VM's power management, as its system would."""
    node.hypervisor.virsh("qemu-monitor-command", name, "--hmp", f"o /h {what}")


def shows(node, name, text):
    wait_for(lambda: text in node.cli("vm", "show", name).stdout, f"{name} is shown with {text!r}")


def test_stops_are_gentle_and_honest():
    with vms(2, timers=CALM) as made:
        n1, n2 = made.cluster.nodes
        for name in ("web", "booting"):
            made.start(name, n2)
            assert executes(made, name)
        assert n1.cli("vm", "start", "web").stdout == "web was running already on n2\n"
        guest_does(n2, "booting", DEAF)
        n1.cli("vm", "stop", "booting", "--no-wait")
        wait_for(lambda: noted(n2, "vm-asked-to-shut-down"), "the first press is missed")
        guest_does(n2, "booting", HEARS)

        guest_does(n2, "web", SLEEPS)
        shows(n1, "web", "asleep")
        assert n1.cli("vm", "start", "web").stdout.endswith("web runs on n2\n")
        assert executes(made, "web")
        guest_does(n2, "web", SLEEPS)
        shows(n1, "web", "asleep")
        assert n1.cli("vm", "restart", "web", timeout=120).stdout.endswith("web runs on n2\n")
        assert executes(made, "web")
        n2.hypervisor.virsh("suspend", "web")
        shows(n1, "web", "by its user")
        assert n1.cli("vm", "stop", "web", timeout=120).stdout.endswith("web is off\n")
        shows(n1, "booting", "marked as off")
        assert not noted(n2, "vm-power-cut")

        n1.cli("settings", "set", "vms.shutdown_timeout_s=10")
        n1.cli("vm", "start", "web")
        assert executes(made, "web")
        guest_does(n2, "web", DEAF)
        failed = n1.cli("vm", "relocate", "web", "--to", "n1", timeout=120, check=False)
        assert failed.returncode == 1
        assert "within 10 s" in failed.stderr
        assert executes(made, "web")
        wait_for(lambda: "within 10 s" in n2.cli("events", "--vm", "web").stdout, "the history has the failed stop")
        remedy = failed.stderr.split("`")[1].split()[1:]
        assert n1.cli(*remedy, timeout=120).stdout.endswith("web runs on n1\n")
        assert not noted(n2, "vm-power-cut")
