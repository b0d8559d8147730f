"""The mark `alone` (support/alone.py)."""

import os
import subprocess
import sys
from pathlib import Path

TESTS = """
import time
import pytest

@pytest.mark.parametrize("name", [*"abcd", pytest.param("alone", marks=pytest.mark.alone), *"efgh"])
def test_it(name):
    with open("log", "a", buffering=1) as log:
        print("begins", name, file=log)
        time.sleep(0.2)
        print("ends", name, file=log)
"""


def test_nothing_runs_beside_it(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    words = ["-p", "support.alone", "-o", "markers=alone", "-n", "2", "--basetemp", tmp_path / "temp"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1])}
    subprocess.run([sys.executable, "-m", "pytest", *words], cwd=tmp_path, env=environment, check=True)
    lines = (tmp_path / "log").read_text().splitlines()
    place = lines.index("begins alone")
    before = [line.split()[0] for line in lines[:place]]
    assert before.count("begins") == before.count("ends")
    assert lines[place + 1] == "ends alone"
