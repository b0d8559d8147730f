"""A host without a daemon is lost, on a share whose locks would not stop a second instance. The tests share one rack."""

import time

import pytest

from lab.rack.computer import RING
from lab.rack.recipe import SHARE, NolockRecipe
from lab.rack.test_hold import lose_daemon
from lab.rack.test_isolation import problems
from lab.rack.updates import Watched

PAST_PROOF_S = 50


@pytest.fixture(scope="module")
def real(package):
    with NolockRecipe(package) as rack:
        rack.found()
        yield rack


def held(rack):
    """Take the daemon from the VM's host for longer than a proof takes."""
    rack.repair()
    rack.await_short_watchdogs()
    before = Watched(rack)
    assert "nolock" in before.holder.sh(f"findmnt -no OPTIONS {SHARE}")
    lose_daemon(before.holder)
    time.sleep(PAST_PROOF_S)
    assert "node-held" in problems(before.others[0])
    before.assert_never_paused()
    return before


def await_failover(before):
    began = time.monotonic()
    before.await_boot_of_guest()
    print(f"the guest boots again after {time.monotonic() - began:.1f} s")


def assert_moved_once(rack, before):
    assert rack.repair() is before.others[0]
    assert (rack.witness.counts.starts, before.reset()) == (before.starts + 1, [before.holder])
    rack.witness.assert_no_step_back()


@pytest.mark.parametrize("writes_on", [True, False], ids=["from the other host", "from the NAS too"])
def test_a_held_host_is_cut_off(real, writes_on):
    before = held(real)
    (other,) = before.others
    route = f"blackhole {before.holder.address()}"
    if writes_on:
        other.sh(f"ip route add {route}")
        before.holder.sh(f"ip route add blackhole {other.address()}")
    else:
        before.holder.cut(RING)
    await_failover(before)
    assert before.reset() == [before.holder], "the reset comes first"
    if writes_on:
        other.sh(f"ip route delete {route}")
    assert_moved_once(real, before)


def test_a_held_host_dies(real):
    before = held(real)
    before.holder.power_off()
    await_failover(before)
    assert_moved_once(real, before)
