"""Plays every story, and compares the output with the file."""

from pathlib import Path

import pytest
from gate import SLOW_STORIES

from corolistener.sim.runs import script

HERE = Path(__file__).parent
STORIES = sorted(HERE.glob("*/*.txt"))


def parameter(path):
    name = f"{path.parent.name}/{path.stem}"
    return pytest.param(path, id=name, marks=pytest.mark.long if name in SLOW_STORIES else ())


@pytest.mark.parametrize("path", [parameter(path) for path in STORIES])
def test_story(path: Path, request: pytest.FixtureRequest) -> None:
    text = path.read_text()
    now = script.play_and_format_story(script.parse(text))
    if request.config.getoption("--rewrite", default=False):
        path.write_text(now)
        return
    assert text == now
