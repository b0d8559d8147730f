"""The drill on the README's cluster, with the kernel's watchdog and NFS. The tests share one rack."""

import json

import pytest

from lab.machine import CHECKOUT
from lab.rack import power
from lab.rack.recipe import Recipe
from lab.rack.test_isolation import Before, problems

LATE = """
import contextlib, fcntl, os, sys, time
from corolistener.effects.fencing.watchdog_device import NUMBER, WDIOC_GETTIMEOUT, WDIOC_SETTIMEOUT
from corolistener.host.kernel import Process
for _ in range(600):
    for name in os.listdir(f"/proc/{sys.argv[1]}/fd"):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/{sys.argv[1]}/fd/{name}").startswith("/dev/watchdog"):
                with Process(int(sys.argv[1])) as daemon, open(daemon.copy_descriptor(int(name)), "wb") as device:
                    if fcntl.ioctl(device, WDIOC_GETTIMEOUT, NUMBER.pack(0)) == NUMBER.pack(10):
                        fcntl.ioctl(device, WDIOC_SETTIMEOUT, NUMBER.pack(20))
    time.sleep(0.5)
"""
"""Lets the device take twice the time that the daemon has read from it, as Intel's does."""


def prepare(rack):
    rack.shrink_vm()
    (rack.lab.directory / "firmware_s").write_text("25")  # else a host is back before its proof


@pytest.fixture(scope="module")
def founded():
    with Recipe() as rack:
        rack.found()
        prepare(rack)
        yield rack


@pytest.fixture
def real(founded):
    founded.repair()
    founded.await_short_watchdogs()
    yield founded
    founded.witness.assert_no_step_back()


def output(node, by, flags=""):
    said = by.sh(f"corolistener drill {node.name} --yes {flags} --timeout 200 2>/root/drill.log", check=False)
    print(by.sh("cat /root/drill.log"), said)
    assert not problems(by) & {"maintenance", "node-absent"}
    return said


def drill(node, by):
    said = output(node, by, "--json")
    return {each["means"]: each["passed"] for each in json.loads(said)["trials"]}


def test_a_late_watchdog_is_no_proof_until_it_passes(real):
    before = Before(real)
    (other,) = before.others
    other.write("/root/late.py", LATE)
    other.sh(f"systemd-run -u late {CHECKOUT}/.venv/bin/python /root/late.py $(systemctl show -P MainPID corolistener)")
    assert drill(other, before.holder) == {"watchdog": False}
    assert all({"drill-failed", "failover-blocked"} <= problems(node) for node in real.nodes)
    before.assert_unharmed()
    other.sh("systemctl stop late")
    before.holder.sh(f"corolistener node edit {before.holder.name} --priority 200")  # an idle node sets its device anew
    assert drill(other, before.holder) == {"watchdog": True}
    real.wait_for(lambda: not problems(other), "all is well")
    assert real.witness.counts.starts == before.starts


def test_an_agent_that_switches_nothing_off_fails_and_a_real_one_passes(real):
    before = Before(real)
    (other,) = before.others
    for node in real.nodes:
        node.write("/usr/sbin/fence_rack", "#!/bin/sh\n")
        node.sh("chmod +x /usr/sbin/fence_rack")
    before.holder.sh(f"corolistener fence agent add {other.name} /usr/sbin/fence_rack")
    assert drill(other, before.holder) == {"agent": False, "watchdog": True, "locks": True}
    assert "drill-failed" in problems(other)
    before.holder.write("/usr/sbin/fence_rack", power.AGENT)
    with power.switch(other):
        assert drill(other, before.holder) == {"agent": True, "watchdog": True, "locks": True}
        assert "drill-failed" not in problems(other)
    assert real.witness.counts.starts == before.starts
