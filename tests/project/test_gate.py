"""No test drops out of the gate in silence, and the gate says what it has not run."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from gate import FIRST_STORIES, GUESTS, IN_GATE, SLOW_STORIES, TESTS, files_of
from sabotages.test_sabotages import ROWS

from project.repository import TOP, Repository

LAB = Path(__file__).with_name("lab")


def test_every_story_of_the_gate_exists():
    named = IN_GATE | {(file, "") for file in GUESTS}
    texts = {path.name: path.read_text() for path in LAB.rglob("test_*.py")}
    assert [(file, name) for file, name in named if f"def {name}{'(' * bool(name)}" not in texts[file]] == []


def test_the_first_part_exists():
    assert [path for path in files_of("pure") if not path.exists()] == []
    assert len(files_of("nodes")) == len(FIRST_STORIES)


def test_the_slow_stories_exist_and_no_sabotage_needs_one():
    assert [name for name in SLOW_STORIES if not (TESTS / f"scenarios/{name}.txt").exists()] == []
    assert SLOW_STORIES & {row.get("story") for row in ROWS.values()} == set()


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def parts(verdict, done):
    return re.findall(rf"(?m)^(\w+) +{verdict} in", done.stdout)


def test_the_gate_runs_each_part_once(repository):
    done = repository.run(".ci/run", CI="true")
    assert done.returncode == 0
    assert parts("passed", done) == ["lint", "pure", "nodes", "types", "unit", "scenarios", "wheel", "lab"]


@pytest.mark.parametrize(("failing", "later"), [("lint", "nodes"), ("pure", "types")])
def test_the_gate_ends_at_the_first_failing_part(repository, failing, later):
    done = repository.run(".ci/run", **{failing.upper(): "false"})
    assert done.returncode == 1
    assert parts("FAILED", done) == [failing]
    assert f"== {later}" not in done.stdout


@pytest.mark.parametrize(
    "machine", [{"UNABLE": "a reason"}, dict.fromkeys("abc", "pytest.skip('no lab here: a reason')")], ids=["probed", "later"]
)
def test_without_real_nodes_the_part_is_skipped_and_ci_fails(repository, machine):
    done = repository.run("scripts/test", **machine)
    assert done.returncode == 0
    assert parts("skipped", done) == ["nodes"]
    assert "a reason" in done.stdout.partition("== summary")[2]
    assert repository.run(".ci/run", CI="true", **machine).returncode == 3


def test_without_real_nodes_the_demo_is_simulated_and_says_so():
    contained = ["setpriv", "--inh-caps=-all", "--bounding-set=-sys_admin"] if os.geteuid() == 0 else []
    said = subprocess.check_output([*contained, TOP / "scripts/demo"], text=True, timeout=600)
    assert "no real nodes, because" in said.splitlines()[0]
    assert "that was a simulation" in said.splitlines()[-1]
    after = said.partition("> kill n2")[2]
    assert "proven node=2 proof=agent" in after
    assert len(re.findall("runs on n[13]", after)) == 6
