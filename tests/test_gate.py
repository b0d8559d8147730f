"""A renamed test must not drop out of the gate in silence."""

from pathlib import Path

from gate import GUESTS, IN_GATE

LAB = Path(__file__).with_name("lab")


def test_every_story_of_the_gate_exists():
    named = IN_GATE | {(file, "") for file in GUESTS}
    texts = {path.name: path.read_text() for path in LAB.rglob("test_*.py")}
    assert [(file, name) for file, name in named if f"def {name}{'(' * bool(name)}" not in texts[file]] == []
