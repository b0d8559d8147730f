"""The rack of the release check: the README's cluster with the package. The tests share it."""

import re
import time

import pytest

from lab.fencing.test_drill import RESULT
from lab.rack import test_drill, test_isolation, test_recipe
from lab.rack.recipe import SHARE, Recipe

OUTAGE_S = 60
"""Several times the watchdog's short timeout."""


@pytest.fixture(scope="module")
def founded(package):
    with Recipe(package) as rack:
        rack.found()
        yield rack


@pytest.fixture
def real(founded):
    founded.repair()
    founded.await_short_watchdogs()
    yield founded
    founded.witness.assert_no_step_back()


def test_a_power_loss(real):
    lost, heir = test_recipe.pair(real)
    starts = real.witness.counts.starts
    assert "(enforce)" in lost.sh("cat /proc/$(cat /run/libvirt/qemu/web.pid)/attr/current")
    real.wait_for(lambda: lost.succeeds(real.command("corolistener plan")), "the plan promises the failover")
    lost.power_off()
    real.wait_for(lambda: real.witness.counts.starts == starts + 1, "the guest boots again")
    assert real.wait_for(real.holder, "the cluster knows where the VM runs") is heir
    assert real.ask("status")["arbiter"]["holders"], "the survivor has won the vote on the heartbeat file"
    assert heir.name in heir.sh(f"timeout 15 {real.command('corolistener vm list')}", check=False)
    assert f"runs on {heir.name}" in real.typed(heir, "corolistener incident")
    assert real.repair() is heir


def test_a_late_cable(real):
    test_isolation.cable_returns_after_the_proof(real, leaks=False)


def test_an_outage_of_the_switch(real):
    before = test_isolation.Before(real)
    test_isolation.cut_all(real)
    before.await_log("isolated", before.holder)
    time.sleep(OUTAGE_S)
    before.assert_unharmed()


def test_the_drill(real):
    test_drill.prepare(real)
    real.settle()
    real.await_short_watchdogs()
    before = test_isolation.Before(real)
    (other,) = before.others
    said = test_drill.output(before.holder, other)
    assert RESULT.findall(said) == [("watchdog", "passed"), ("locks", "passed")]
    assert re.search(r"could start elsewhere after [\d.]+ s; promised: [\d.]+ s", said)
    assert before.logged("nfs-locks-ended", other) == 1
    assert (real.settle(), real.witness.counts.starts, before.reset()) == (other, before.starts, [before.holder])
    assert "drill" not in other.sh(f"ls -A {SHARE}")
