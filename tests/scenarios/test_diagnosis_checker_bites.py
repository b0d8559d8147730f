"""Tests the checker of the diagnosis: it must notice each of these missing rules."""

import pytest

from corolistener.diagnosis.rule import RULES
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.runs.script import Teller

LOST = ("nodes 3", "vms watchdog=off boots=never", "boot", "settle", "vm create a on n3", "settle")
OUTAGES = {
    "proof-missing": (*LOST, "kill n3", "advance 50s"),
    "vms-down": (*LOST, "kill n3", "advance 50s"),
    "storage-failed": (*LOST, *(f"fault storage-fails n{n}" for n in (1, 2, 3)), "vm crash a on n3", "advance 60s"),
}


@pytest.mark.parametrize("code", OUTAGES)
def test_caught(code: str, monkeypatch: pytest.MonkeyPatch) -> None:
    Teller().play(OUTAGES[code])
    monkeypatch.delitem(RULES, code)
    with pytest.raises(Violated, match=r"a is down .* shows only"):
        Teller().play(OUTAGES[code])
