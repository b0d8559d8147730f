"""A renamed test must not drop out of the gate in silence."""

from pathlib import Path

from gate import COSTLY, FIRST_SCENARIOS, GUESTS, IN_FIRST, IN_GATE, TESTS

LAB = Path(__file__).with_name("lab")


def test_every_story_of_the_gate_exists():
    named = IN_GATE | {(file, "") for file in GUESTS}
    texts = {path.name: path.read_text() for path in LAB.rglob("test_*.py")}
    assert [(file, name) for file, name in named if f"def {name}{'(' * bool(name)}" not in texts[file]] == []


def test_the_first_part_is_a_part_of_the_gate():
    assert IN_FIRST <= IN_GATE
    files = [*COSTLY, *(f"scenarios/{name}" for name in FIRST_SCENARIOS)]
    assert [name for name in files if not (TESTS / name).exists()] == []
