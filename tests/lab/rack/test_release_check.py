"""The rack of the release check: the README's cluster with the package. It plays stories of other racks, in this order."""

import time

import pytest

from lab.rack import test_drill, test_isolation, test_recipe
from lab.rack.recipe import Recipe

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
    test_recipe.test_the_vm_fails_over(real)


def test_a_late_cable(real):
    test_isolation.test_a_cable_returns_after_the_proof(real, blocked=True)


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
    test_drill.test_the_host_of_the_vm_passes_and_the_measured_failover_stands_beside_the_promised_one(real)
