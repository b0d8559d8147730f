"""Aimed runs (tests/sim/runs/aimed.py): fixed seeds of each generator. `scripts/sim --aim` searches fresh ones."""

import pytest
from gate import few
from sim.runs import aimed

from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import play

from .runs import further, passes_aimed

ALWAYS = range(5)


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
@pytest.mark.parametrize("seed", further(25))
def test_further(aim, seed):
    passes_aimed(aim, seed, copies=True)
