"""Tests the checkers of VMs and ledger: they must detect each sabotaged core.

`sabotages.md` names the run or story that detects each one. Generate this table again when you add a sabotage.
"""

import pytest

from . import sabotages

RECORDED = sabotages.recorded()


def test_the_table_names_exactly_the_sabotages_there_are() -> None:
    assert list(RECORDED) == list(sabotages.SABOTAGES)


@pytest.mark.parametrize("name", sabotages.SABOTAGES)
def test_caught(name: str) -> None:
    said = sabotages.told(name, RECORDED[name]) or sabotages.search(name)
    assert said is not None, f"{name} is told by nothing"
    print(f"{name}: {said}")
