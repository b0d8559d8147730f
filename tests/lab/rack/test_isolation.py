"""The README's short watchdog: a cut, an outage or a stall costs no write, and no needless reset."""

import time

import pytest

from lab.rack.nfs_story import RECOVER, Before, cut_all, diagnosis, play_late_cable
from lab.rack.recipe import SHARE

SWITCH_AWAY_S = 130
"""Longer than the server's lease of 90 s, and than the watchdog's usual timeout of 120 s."""


def test_a_late_cable(recipe):
    lost = recipe.holder()
    play_late_cable(recipe)
    assert diagnosis(lost)["last_reset"]


def test_the_late_cable_lands_an_old_write_if_the_isolation_leaks(recipe):
    """Without this control, the test above could pass because no write is pending."""
    with pytest.raises(AssertionError, match="an old write has landed"):
        play_late_cable(recipe, leaks=True)
    recipe.witness.forget()


def test_an_outage_of_the_switch(recipe):
    """Meanwhile, the daemon of the VM's host is killed, and then restarted."""
    before = Before(recipe)
    host = before.holder
    cut_all(recipe)
    returns_at = time.monotonic() + SWITCH_AWAY_S
    before.await_log("isolated", host)
    before.await_log("watchdog timeout_ms=120000", host)
    for count, command in enumerate(("kill --kill-whom=main --signal=KILL", "restart"), 2):
        host.sh(f"systemctl {command} corolistener")
        recipe.wait_for(lambda count=count: before.logged("isolated", host) == count, "the new daemon confirms it")
    time.sleep(max(0, returns_at - time.monotonic()))
    before.assert_unharmed()
    recipe.wait_for(lambda: host.sh(f"cat {RECOVER}") == "N", "lost locks are no longer recovered")


def test_the_nas_reboots(recipe):
    before = Before(recipe)
    recipe.storage.leave()
    recipe.storage.come_back()
    before.assert_unharmed()


def test_the_nas_is_slow(recipe):
    """A write takes longer than the watchdog's timeout."""
    before = Before(recipe)
    recipe.storage.server.sh(f"fsfreeze -f {SHARE}; sleep 14; fsfreeze -u {SHARE}")
    before.assert_unharmed()


def test_the_system_disk_stalls(recipe):
    """Each reload writes an event."""
    before = Before(recipe)
    before.holder.sh("""
        fsfreeze -f /
        for _ in 1 2 3 4; do kill -HUP $(systemctl show -P MainPID corolistener); sleep 4; done
        fsfreeze -u /
    """)
    before.assert_unharmed()
