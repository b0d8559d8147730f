"""Checks each Promela model of this folder exhaustively with spin.

A model lists its runs in comments, each with the definitions for the preprocessor:

    // holds: -DNODES=2                the search ends without an error
    // fails: -DNODES=2 -DNO_MARK      a broken variant: the search finds a violated assertion
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

MODELS = sorted(Path(__file__).parent.glob("*.pml"))
RUNS = [
    pytest.param(
        model, verdict == "holds", flags.split(), id="-".join([model.stem, *flags.replace("-D", "").replace("=", "").split()])
    )
    for model in MODELS
    for verdict, flags in re.findall(r"^// (holds|fails):((?: +-D\S+)*)", model.read_text(), re.MULTILINE)
]


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.stem)
def test_a_model_has_a_run_that_holds_and_a_broken_variant(model):
    assert {run.values[1] for run in RUNS if run.values[0] == model} == {True, False}


@pytest.mark.long
@pytest.mark.parametrize(("model", "holds", "flags"), RUNS)
def test_the_search(model, holds, flags, tmp_path):
    def run(*words):
        done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=3600, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    shutil.copy(model, tmp_path)
    run("spin", *flags, "-a", model.name)
    run("gcc", "-O1" if holds else "-O0", "-w", "-DSAFETY", "-DCOLLAPSE", "-DMEMLIM=8192", "-o", "pan", "pan.c")
    found = run("./pan", "-E", "-n", "-m2000000")  # -E: a process may stop anywhere, as when it reaches a bound
    if holds:
        assert "errors: 0" in found, found
        assert not re.search("depth too small|Search not completed|MEMLIM", found), found
    else:
        assert "assertion violated" in found, found
