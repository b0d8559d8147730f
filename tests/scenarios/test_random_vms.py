"""Random runs with VMs. Faults also affect users, hypervisors, watchdogs, fence agents and the ledger's disk."""

import os
from dataclasses import replace

import pytest

from corolistener.sim.runs.seeds import draw, play

from .runs import passes

ALWAYS = (*range(15), 500008)
LARGE = range(3)
"""Seeds of runs with 3 to 9 nodes and up to 60 VMs."""
FRESH = 10
VMS = 8


def test_always() -> None:
    for seed in ALWAYS:
        passes(seed, VMS, copies=seed < 4)


def test_with_a_disk() -> None:
    for seed in [seed for seed in range(1_000_000, 1_000_010) if draw(seed, vms=VMS).options.disk][:2]:
        passes(seed, VMS)


def test_large() -> None:
    for seed in LARGE:
        passes(seed, 60, (3, 9))


def test_a_careless_manager_relocates() -> None:
    for seed in (4, 5, 10):  # in these runs, nodes with VMs stay away until their proof
        plan = draw(seed, (3, 5), vms=VMS)
        plan.options.serving = replace(plan.options.serving, relocates=True)
        violation = play(plan).violation
        assert violation is None, plan.story(violation)


@pytest.mark.parametrize("relocates", [False, True])
def test_the_manager_is_told_where_the_vms_are(relocates: bool) -> None:
    plan = draw(4, (3, 5), vms=VMS)
    plan.options.serving = replace(plan.options.serving, relocates=relocates, told=True)
    violation = play(plan).violation
    assert violation is None, plan.story(violation)


@pytest.mark.long
def test_fresh() -> None:
    """Play new seeds each time. A failure contains its seed, and the seed alone repeats the run."""
    first = int.from_bytes(os.urandom(4), "big")
    print(f"seeds {first} to {first + FRESH - 1}")
    for seed in range(first, first + FRESH):
        passes(seed, VMS, copies=True)
