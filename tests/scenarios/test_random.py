"""Random runs: some seeds that are always the same, and some new ones.

Write a story for each bug that a seed finds, before you fix the bug: a seed gives another run as soon as the faults change.

A seed determines a cluster and its faults (sim/runs/seeds). Checkers run after every event. At the end all faults are healed,
and the cluster must settle. `scripts/sim` plays many seeds; `corolistener simulate --seed SEED` shows the story of one.
"""

import os

import pytest
from gate import few

from .runs import passes

ALWAYS = (600088, 600181, 2980212322, *range(60))
FRESH = 20


@pytest.mark.parametrize("seed", few(ALWAYS, 8))
def test_always(seed: int) -> None:
    passes(seed, copies=seed < 4)


@pytest.mark.long
def test_fresh() -> None:
    """Play new seeds each time. A failure contains its seed, and the seed alone repeats the run."""
    first = int.from_bytes(os.urandom(4), "big")
    print(f"seeds {first} to {first + FRESH - 1}")
    for seed in range(first, first + FRESH):
        passes(seed, copies=True)
