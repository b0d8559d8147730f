"""Stopping, killing, upgrading and removing the units neither feeds nor stops the watchdog of a daemon that does not work.

The units are the shipped ones, under a real systemd. The guest's kernel reports what happens to the device.
"""

import sys

import pytest

from lab import systemd_guest as guest
from lab.machine import CHECKOUT

ORDERS = {"hangs": "kill upgrade stop remove", "cannot_import": "upgrade stop kill remove", "exits_78": "remove kill"}
"""The steps after each fault of the daemon. A removal begins with a stop, and leaves no unit to stop or upgrade."""
DAEMON = f"[Service]\nEnvironment=PYTHONPATH={CHECKOUT}:{CHECKOUT}/tests\nTimeoutStopSec=200ms\nWatchdogSec=0\nExecStartPre=\n"
KEEPER = "[Service]\nExecStart=\nExecStart=/bin/sleep infinity\nWatchdogSec=0\n"


def play(*lines):
    if reason := guest.cannot():
        pytest.skip(f"no guest with systemd here: {reason}")
    units = {
        "story.target": "[Unit]\nWants=story.service\n",
        "story.service": f"[Service]\nExecStart=/bin/sh /run/story\n{guest.CONSOLE}",
        "corolistener.service": guest.shipped("/bin/sh /run/daemon") + DAEMON + guest.CONSOLE + "RestartSec=1s\n",
        "corolistener-keeper.service": (CHECKOUT / "conf/corolistener-keeper.service").read_text() + KEEPER,
    }
    story = [f"python={sys.executable}", f". {CHECKOUT}/tests/lab/guest_orders.sh", *lines, "busybox poweroff -f"]
    return guest.boot(units, {"/run/story": "\n".join(story)})


def test_no_step_touches_the_watchdog_and_the_holder_does_not_delay_a_shutdown():
    """After each order, a repaired daemon gets the descriptor from the holder.

    At the shutdown, systemd would wait 90 s for a process that ignores SIGTERM, and then kill it.
    """
    orders = [f"play {fault} {order}" for fault, order in ORDERS.items()]
    told = play(*orders, "begin", "systemctl poweroff", "sleep infinity")
    assert told.lines == [f"{order}: touched=0 active" for order in ORDERS.values()], told.console
    assert [name for name, _ in told.events] == ["guest-shutdown"], told
    assert "did not stop" not in told.console
