"""The shipped unit under a real systemd, pid 1 of a guest with a real watchdog: the watchdog's descriptor is kept, and the
journal knows the priority of each line."""

import shlex
import sys

import pytest

from lab import systemd_guest as guest
from lab.machine import CHECKOUT

TARGET = "[Unit]\nWants=corolistener.service story.service systemd-journald.service\n"
SERVICE = f"[Service]\nExecStart=/bin/sh {CHECKOUT}/tests/lab/guest_unit.sh\n{guest.CONSOLE}"


def test_the_descriptor_survives_a_crash_and_a_restart_and_goes_with_a_stop() -> None:
    """Only the first process arms the device. The unit acts as under systemd 219, which has no store for descriptors.

    test_watchdog_orders.py has the unit with the store.
    """
    if reason := guest.cannot():
        pytest.skip(f"no guest with systemd here: {reason}")
    program = shlex.join([sys.executable, "-B", "-m", "lab.guest_unit"])
    daemon = f"{guest.as_for_219(guest.shipped(program))}\n[Service]\nEnvironment=PYTHONPATH={CHECKOUT}:{CHECKOUT}/tests\n"
    told = guest.boot(
        {"story.target": TARGET, "story.service": SERVICE, "corolistener.service": daemon},
        {"/run/told": ""},
    )
    assert told.lines == [
        "armed: opened=1 adopted=0 kept=1 active",
        "warning: left node=4(alpha): A node has left the group.",
        "lines about the watchdog: 1",
        "killed: opened=1 adopted=1 kept=1 active",
        "restarted: opened=1 adopted=2 kept=1 active",
        "stopped: opened=1 adopted=2 kept=0 inactive",
    ], told.console
    assert [name for name, _ in told.events] == ["guest-shutdown"], told
