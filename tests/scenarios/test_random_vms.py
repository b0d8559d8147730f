"""Random runs with VMs. Faults also affect users, hypervisors, watchdogs, fence agents and the ledger's disk."""

from dataclasses import replace

import pytest
from gate import first_in_gate

from corolistener.sim.runs.seeds import draw_plan, play_plan, with_defaults

from .runs import passes, usual

ALWAYS = (500008, *usual(8))
SEEDS = first_in_gate(ALWAYS, 3)
LARGE = usual(3)
"""Seeds of runs with 3 to 9 nodes and up to 60 VMs."""
VMS = 8


@pytest.mark.parametrize("seed", SEEDS)
def test_always(seed: int) -> None:
    passes(seed, VMS, copies=seed not in (ALWAYS[0], ALWAYS[2]))


def test_a_stalled_ring_gets_no_healthy_member_fenced() -> None:
    passes(2000001, 3, (2, 3))


@pytest.mark.long
def test_a_new_daemon_breaks_while_it_starves_its_watchdog() -> None:
    passes(77000001, 3, copies=True)


@pytest.mark.long
def test_a_commit_is_judged_by_the_votes_of_its_moment() -> None:
    """In this run's twin, a heartbeat commits a change just before the last node stores a file with other votes."""
    passes(223, VMS, copies=True)


@pytest.mark.long
def test_a_master_without_a_ledger_hears_of_a_vm() -> None:
    """Its empty version counts as stored by a member that has reported no version."""
    passes(1_000_004, VMS)


@pytest.mark.long
@pytest.mark.parametrize("place", first_in_gate(range(2)))
def test_with_a_disk(place: int) -> None:
    passes([seed for seed in usual(40)[24:] if draw_plan(seed, vms=VMS).options.disk][place], VMS)


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(LARGE))
def test_large(seed: int) -> None:
    passes(seed, 60, (3, 9))


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate((4, 5, 10)))  # in these runs, nodes with VMs stay away until their proof
def test_a_careless_manager_relocates(seed: int) -> None:
    plan = with_defaults(draw_plan(seed, (3, 5), vms=VMS))
    plan.options.serving = replace(plan.options.serving, relocates=True)
    violation = play_plan(plan).violation
    assert violation is None, plan.format_as_story(violation)


@pytest.mark.long
@pytest.mark.parametrize("relocates", first_in_gate([False, True]))
def test_the_manager_is_told_where_the_vms_are(relocates: bool) -> None:
    plan = with_defaults(draw_plan(4, (3, 5), vms=VMS))
    plan.options.serving = replace(plan.options.serving, relocates=relocates, told=True)
    violation = play_plan(plan).violation
    assert violation is None, plan.format_as_story(violation)
