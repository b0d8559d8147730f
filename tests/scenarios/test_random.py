"""Random runs with fixed seeds.

Write a story for each bug that a seed finds, before you fix the bug: a seed gives another run as soon as the faults change.

A seed determines a cluster and its faults (sim/runs/seeds). Checkers run after every event. At the end all faults are healed,
and the cluster must settle. `scripts/sim` plays many seeds; `corolistener simulate --seed SEED` shows the story of one.
"""

import pytest
from gate import first_in_gate

from .runs import passes, usual

ALWAYS = (600088, 600181, 2980212322, *usual(12))
SEEDS = first_in_gate(ALWAYS, 4)


@pytest.mark.parametrize("seed", SEEDS)
def test_always(seed: int) -> None:
    passes(seed, copies=seed not in ALWAYS[:7])
