"""Aimed runs (tests/sim/runs/aimed.py): a few seeds of each generator that are always the same, and some new ones."""

import os

import pytest
from gate import few
from sim.runs import aimed

from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import play

from .runs import passes_aimed

ALWAYS, FRESH = range(5), 25


@pytest.mark.parametrize("aim", aimed.AIMS)
@pytest.mark.parametrize("seed", few(ALWAYS))
def test_always(aim: str, seed: int) -> None:
    passes_aimed(aim, seed, copies=seed == 1)


@pytest.mark.parametrize("aim", few(aimed.AIMS, 2))
def test_a_plan_reads_as_a_story_that_goes_the_same_way(aim: str) -> None:
    plan, teller = aimed.draw(aim, 1), script.Teller()
    for block in script.parse(plan.story(aim)).blocks:
        teller.play(block.commands, block.line)
    assert teller.w.told == play(plan).world.told


@pytest.mark.long
@pytest.mark.parametrize("aim", aimed.AIMS)
def test_fresh(aim: str) -> None:
    """Play new seeds each time. A failure contains its seed, and the seed alone repeats the run."""
    first = int.from_bytes(os.urandom(4), "big")
    for seed in range(first, first + FRESH):
        passes_aimed(aim, seed, copies=True)
