"""The last close of the watchdog feeds it. So the proof is true only while the holder keeps the device open."""

import pytest

from corolistener.sim.checkers.rule import Violated

from .test_sequences import PAIR, Hosts

KILLED_BEFORE_THE_RESET = ("sigstop n2", "cut n2", "advance 25s", "daemon-kill n2", "advance 60s")


def test_the_end_of_a_hung_daemon_does_not_put_the_reset_off():
    hosts = Hosts(PAIR)
    hosts.play(*KILLED_BEFORE_THE_RESET)
    assert hosts.all_run()
    assert hosts.kept() == {"v1"}


def test_the_checkers_miss_the_holder():
    hosts = Hosts(PAIR)
    with pytest.raises(Violated, match="the watchdog does not reset the node"):
        hosts.play("watchdog n2 unkept", *KILLED_BEFORE_THE_RESET)
