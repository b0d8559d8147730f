"""The drill on the README's cluster, with the kernel's watchdog and NFS."""

import json

from lab.machine import CHECKOUT
from lab.rack.nfs_story import Before, problems
from lab.rack.recipe import SHARE

LATE = """
import contextlib, fcntl, os, sys, time
from corolistener.effects.fencing.watchdog_device import NUMBER, WDIOC_GETTIMEOUT, WDIOC_SETTIMEOUT
from corolistener.host.kernel import Process
for _ in range(600):
    for name in os.listdir(f"/proc/{sys.argv[1]}/fd"):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/{sys.argv[1]}/fd/{name}").startswith("/dev/watchdog"):
                with Process(int(sys.argv[1])) as daemon, open(daemon.copy_descriptor(int(name)), "wb") as device:
                    if fcntl.ioctl(device, WDIOC_GETTIMEOUT, NUMBER.pack(0)) == NUMBER.pack(int(sys.argv[2])):
                        fcntl.ioctl(device, WDIOC_SETTIMEOUT, NUMBER.pack(2 * int(sys.argv[2])))
    time.sleep(0.5)
"""
"""Lets the device take twice the time that the daemon has read from it, as Intel's does."""


def drill(node, by):
    """Return whether each means has passed."""
    said = by.sh(f"corolistener drill {node.name} --yes --json --timeout 200 2>/root/drill.log", check=False)
    print(by.sh("cat /root/drill.log"), said)
    assert not problems(by) & {"maintenance", "node-absent"}
    return {each["means"]: each["passed"] for each in json.loads(said)["trials"]}


def test_the_drill(recipe):
    before = Before(recipe)
    (other,) = before.others
    firmware = recipe.lab.directory / "firmware_s"
    firmware.write_text("25")  # else the host is back before its proof
    assert drill(before.holder, other) == {"watchdog": True, "locks": True}
    firmware.unlink()
    assert before.logged("nfs-locks-ended", other) == 1
    assert recipe.settle() is other
    assert before.new_starts() == 0
    assert before.reset() == [before.holder]
    assert "drill" not in other.sh(f"ls -A {SHARE}")


def test_a_late_watchdog_is_no_proof(recipe):
    before = Before(recipe)
    (other,) = before.others
    other.write("/root/late.py", LATE)
    arguments = f"$(systemctl show -P MainPID corolistener) {recipe.short_watchdog_ms // 1000}"
    other.sh(f"systemd-run -u late {CHECKOUT}/.venv/bin/python /root/late.py {arguments}")
    assert drill(other, before.holder) == {"watchdog": False}
    assert {"drill-failed", "failover-blocked"} <= problems(before.holder)
    other.sh("systemctl stop late")
    before.holder.sh(f"corolistener drill {other.name} --clear")
    other.sh("systemctl restart corolistener")  # it sets its device anew
    before.assert_unharmed()
    recipe.wait_for(lambda: not problems(other), "all is well")
