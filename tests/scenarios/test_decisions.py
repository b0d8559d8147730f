"""`scripts/decisions` must ignore a change of names, and must detect every other change."""

import subprocess
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path

import pytest
from searches.decisions import play, text, values

from corolistener.core.protocol.actions import StopService
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Ticket
from corolistener.sim.runs.seeds import draw_plan

SCRIPT = Path(__file__).resolve().parents[2] / "scripts" / "decisions"


class Why(Enum):
    RESIGNED = "resigned"


@dataclass(frozen=True)
class StopManager:
    """The same action after a change of names."""

    number: Ticket
    because: Why


def test_new_names_and_tickets_leave_no_trace() -> None:
    action = StopService(Ticket(7), Reason.LEASE_ENDED)
    renames = {"StopManager": "StopService", "resigned": Reason.LEASE_ENDED.value}
    assert text(StopManager(Ticket(8), Why.RESIGNED), renames) == text(action, {})  # type: ignore[arg-type]
    assert text(replace(action, reason=Reason.BROKEN), {}) != text(action, {})


def test_the_order_of_a_set_leaves_no_trace() -> None:
    assert list(values(frozenset("abc"), {})) == ["{", "'a'", "'b'", "'c'", "}"]


def test_another_timing_is_another_hash() -> None:
    plan = draw_plan(1, (2, 2), 5000)
    assert play(plan, {}) == play(plan, {})
    assert play(replace(plan, ends=plan.ends + 1), {}).hash != play(plan, {}).hash


@pytest.mark.long
def test_the_script_tells_which_seeds_differ(tmp_path: Path) -> None:
    file = tmp_path / "before"

    def run(*words: str) -> tuple[int, str]:
        done = subprocess.run([SCRIPT, "--jobs", "1", *words], capture_output=True, text=True, check=False, timeout=120)
        return done.returncode, done.stdout

    assert run("--seeds", "2", "--nodes", "2", "--write", str(file))[0] == 0
    assert run("--compare", str(file)) == (0, "0 of 2 seeds differ\n")
    lines = file.read_text().splitlines()
    file.write_text("\n".join([*lines[:2], "2 0123456789abcdef"]))
    code, said = run("--compare", str(file))
    assert code == 1
    assert "before: 2 0123456789abcdef" in said
    assert said.endswith("1 of 2 seeds differ\n")
