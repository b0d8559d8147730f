"""The watchdog against a real kernel's ioctls, in guests that are observed from outside (lab.kernel_guest).

lab.guest_stories runs inside the guest. QEMU's events, in their order, decide whether the guest was reset.
"""

import re

import pytest

from lab import kernel_guest as guest
from lab.kernel_guest import Told
from lab.watchdog_bmc import busy_bmc


@pytest.fixture(scope="module", autouse=True)
def guest_can() -> None:
    """Skip the test, with the reason, if no guest can run here."""
    if reason := guest.cannot():
        pytest.skip(f"no guest here: {reason}")


@pytest.fixture(scope="module")
def with_bmc() -> Told:
    """Return what one guest with QEMU's BMC has told, because a boot takes longer than a story."""
    return guest.play("bmc", bmc="action=reset")


def position(told: Told, pattern: str, after: int = -1) -> int:
    """Return the index of the first matching line after `after`. Raise AssertionError with the console if there is none."""
    for index, line in enumerate(told.lines):
        if index > after and re.search(pattern, line):
            return index
    raise AssertionError(f"nowhere after line {after}: {pattern}\n{told.events}\n{told.console}")


def in_order(told: Told, *patterns: str) -> None:
    """Assert that lines match these patterns, one after the other."""
    index = -1
    for pattern in patterns:
        index = position(told, pattern, index)


def test_fed_handed_over_disarmed_and_starved() -> None:
    """Two processes feed the watchdog for longer than its timeout; the first is killed. Then it is disarmed for longer than its
    timeout. Adoption arms a stopped but unreleased device, and feeds nothing. The guest must be reset only then."""
    told = guest.play("fed")
    in_order(
        told,
        r"opened=4000 .*identity=i6300ESB timer .*adopted=no kept=yes stoppable=yes",
        r"fed_s=3 ",
        r"ended=-9$",
        r"opened=4000 .*asked_ms=60000 adopted=yes kept=yes",
        r"fed_s=3 ",
        r"disarmed=yes",
        r"refused=no watchdog is armed",
        r"ended=0$",
        r"alive=True",
        r"asked_ms=3500 timeout_ms=4000",
        r"asked_ms=5000000 timeout_ms=4000",
        r"timeout_ms=0 unused=.* has a timeout of 3000 ms, and a restart may take 5000 ms",
        r"state=inactive",
        r"stopped=True state=inactive",
        *[r"timeout_ms=3000 adopted=yes state=active"] * 3,
    )
    assert "did not stop" not in told.console
    assert told.bitten, told


def test_the_death_of_the_process_disarms_nothing() -> None:
    """The kernel remembers the magic character of a stopped watchdog, even after the device was closed."""
    told = guest.play("killed")
    in_order(
        told,
        r"objection=$",
        r"disarmed=yes",
        r"rearmed=-9 state=active",
        r"resting=-9 state=inactive",
        r"woken=-9 state=active",
        r"timeout_ms=0 unused=/dev/watchdog is already armed: ",
    )
    assert "watchdog0: watchdog did not stop!" in told.console
    assert told.bitten, told


def test_the_watchdog_of_ipmi(with_bmc: Told) -> None:
    """QEMU's BMC resets the machine without the event WATCHDOG."""
    again = r"timeout_ms=3000 adopted=yes"
    in_order(
        with_bmc,
        r"objection=.*action=none",
        r"timeout_ms=0 unused=.*action=none",
        r"objection=$",
        r"opened=4000 .*identity=IPMI .*stoppable=yes",
        r"pretimeout=0",
        r"fed_s=5 ",
        r"disarmed=yes",
        r"alive=True",
        *[again] * 3,
    )
    assert "Kernel panic" not in with_bmc.console
    assert [name for name, _ in with_bmc.events] == ["guest-reset"], with_bmc


def test_a_bmc_that_refuses_each_change_once_and_one_timeout_always(monkeypatch) -> None:
    with busy_bmc(never_s=13, mute_s=17) as options:
        monkeypatch.setattr(guest, "BMC", options)
        told = guest.play("busy_bmc", bmc="action=reset", drivers="ipmi_devintf")
    assert told.lines == [
        "armed=120000 bmc=120000",
        "retimed=10000 bmc=10000",
        "retimed=60000 bmc=60000",
        "retimed=60000 bmc=60000",
        "shortened=60000 bmc=60000",
        "adopted=60000 bmc=60000",
        "retimed=60000 bmc=None",
        "stopped=refused bmc=None",
        "fed=None bmc=60000",
        "stopped=None bmc=stopped",
        "adopted=60000 bmc=60000",
        "armed=refused bmc=stopped",
        "armed=refused bmc=None",
    ], told.console
    assert told.ended, told
    assert not told.bitten, told


def test_daemon_and_keeper_undo_a_change_of_the_bmc(with_bmc: Told) -> None:
    changes = [line for line in with_bmc.lines if line.startswith("changed=")]
    assert changes == ["changed=True restored=True"] * 4, with_bmc.console


def test_the_longest_timeout_counts_if_the_bmc_cannot_be_asked(with_bmc: Told) -> None:
    assert with_bmc.lines[:4] == ["armed=120000 bmc=None", "retimed=120000", "shortened=120000", "adopted=120000"]


def test_the_watchdog_of_intels_chipset() -> None:
    told = guest.play("intel", intel=True)
    in_order(told, r"opened=4000 .*Software Watchdog", r"opened=4000 .*i6300ESB", r"opened=8000 .*iTCO_wdt", r"fed_s=1 ")
    assert told.bitten, told


def test_the_named_module_wins_over_a_driver_that_was_loaded_first(with_bmc: Told) -> None:
    in_order(
        with_bmc,
        r"adopted=i6300ESB",
        r"rearmed=i6300ESB",
        r"module=None .*identity=i6300ESB",
        r"module=absent_wdt .*identity=i6300ESB",
        r"module=softdog .*identity=Software Watchdog",
        r"module=ipmi_watchdog .*identity=IPMI",
        r"module=softdog .*identity=Software Watchdog",
        r"module=i6300esb .*identity=i6300ESB",
    )


def test_nowayout_is_recognised_and_softdog_is_loaded_and_resets_the_guest() -> None:
    told = guest.play("softdog", dog="nowayout=1")
    in_order(
        told,
        r"opened=600000 .*stoppable=no",
        r"refused=.*nowayout",
        r"fed_s=1 ",
        r"state=active",
        r"opened=0 .*No such file",
        r"opened=0 .*unused=modprobe: .*nothing",
        r"opened=2000 .*identity=Software Watchdog",
        r"fed_s=3 ",
        r"starving=True",
    )
    assert "softdog: Initiating system reboot" in told.console
    assert [name for name, _ in told.events] == ["guest-reset"]
