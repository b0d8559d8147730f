"""Random runs with VMs. Faults also affect users, hypervisors, watchdogs, fence agents and the ledger's disk."""

from dataclasses import replace

import pytest
from gate import few

from corolistener.sim.runs.seeds import draw, play

from .runs import further, passes

ALWAYS = (500008, 1, 3, 0, 2, *range(4, 15))
LARGE = range(3)
"""Seeds of runs with 3 to 9 nodes and up to 60 VMs."""
VMS = 8


@pytest.mark.parametrize("seed", few(ALWAYS, 3))
def test_always(seed: int) -> None:
    passes(seed, VMS, copies=seed < 4)


def test_a_commit_is_judged_by_the_votes_of_its_moment() -> None:
    """In this run's twin, a heartbeat commits a change just before the last node stores a file with other votes."""
    passes(223, VMS, copies=True)


@pytest.mark.long
def test_a_master_without_a_ledger_hears_of_a_vm() -> None:
    """Its empty version counts as stored by a member that has reported no version."""
    passes(1_000_004, VMS)


@pytest.mark.parametrize("place", few(range(2)))
def test_with_a_disk(place: int) -> None:
    passes([seed for seed in range(1_000_000, 1_000_010) if draw(seed, vms=VMS).options.disk][place], VMS)


@pytest.mark.parametrize("seed", few(LARGE))
def test_large(seed: int) -> None:
    passes(seed, 60, (3, 9))


@pytest.mark.parametrize("seed", few((5, 4, 10)))  # in these runs, nodes with VMs stay away until their proof
def test_a_careless_manager_relocates(seed: int) -> None:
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
@pytest.mark.parametrize("seed", further(10))
def test_further(seed):
    passes(seed, VMS, copies=True)
