"""Tests the checkers of VMs and ledger: they must detect each sabotaged core.

`sabotages.md` names the run or story that detects each one. Generate this table again when you add a sabotage.
"""

import re

import pytest
from gate import few

from . import sabotages

RECORDED = sabotages.recorded()


def kind(row: str) -> str:
    """Return the checker's recorded finding without its numbers and one-letter names of VMs."""
    return re.sub(r"[\d\W]+|\b[a-e]\b", "", row.split("|")[3])[:50]


IN_GATE = set({kind(row): name for name, row in reversed(sabotages.rows().items())}.values())
"""The first sabotage for each kind of finding: every check must be shown to bite."""


def test_the_table_names_exactly_the_sabotages_there_are() -> None:
    assert list(RECORDED) == list(sabotages.SABOTAGES)


@pytest.mark.parametrize("name", few(sorted(sabotages.SABOTAGES, key=lambda name: name not in IN_GATE), len(IN_GATE)))
def test_caught(name: str) -> None:
    said = sabotages.told(name, RECORDED[name])
    assert said is not None, f"not caught by {RECORDED[name]}; in tests/, `python -m scenarios.sabotages {name!r}` searches"
    print(f"{name}: {said}")
