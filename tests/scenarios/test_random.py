"""Random runs with fixed seeds.

Write a story for each bug that a seed finds, before you fix the bug: a seed gives another run as soon as the faults change.

A seed determines a cluster and its faults (sim/runs/seeds). Checkers run after every event. At the end all faults are healed,
and the cluster must settle. `scripts/sim` plays many seeds; `corolistener simulate --seed SEED` shows the story of one.
"""

import pytest
from gate import few

from .runs import further, passes

ALWAYS = (600088, 600181, 2980212322, *range(60))


@pytest.mark.parametrize("seed", few(ALWAYS, 8))
def test_always(seed: int) -> None:
    passes(seed, copies=seed < 4)


@pytest.mark.long
@pytest.mark.parametrize("seed", further(20))
def test_further(seed):
    passes(seed, copies=True)
