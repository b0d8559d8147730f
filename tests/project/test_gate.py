"""No test drops out of the gate in silence, and the gate says what it has not run."""

import os
import re
import subprocess

import pytest
from gate import FIRST_STORIES, GUESTS, IN_GATE, SLOW_STORIES, TESTS, files_of
from sabotages.test_sabotages import ROWS

from project.repository import TOP, Repository

LAB = TESTS / "lab"


def test_every_story_of_the_gate_exists():
    named = IN_GATE | {(file, "") for file in GUESTS}
    texts = {path.name: path.read_text() for path in LAB.rglob("test_*.py")}
    assert [(file, name) for file, name in named if f"def {name}{'(' * bool(name)}" not in texts[file]] == []


def test_the_first_part_exists():
    assert [path for path in (*files_of("unit"), *files_of("simulator")) if not path.exists()] == []
    assert len(files_of("lab")) == len(FIRST_STORIES)


def test_the_slow_stories_exist_and_no_sabotage_needs_one():
    assert [name for name in SLOW_STORIES if not (TESTS / f"scenarios/{name}.txt").exists()] == []
    assert SLOW_STORIES & {row.get("story") for row in ROWS.values()} == set()


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def parts(verdict, done):
    return re.findall(rf"(?m)^(\w+) +{verdict} in", done.stdout)


def test_the_gate_runs_the_first_tests_and_then_the_rest(repository):
    done = repository.run(".ci/run", CI="true")
    assert done.returncode == 0
    assert parts("passed", done) == ["lint", "unit", "simulator", "lab", "lint", "unit", "simulator", "sabotages", "lab"]


@pytest.mark.parametrize(("failing", "later"), [("lint", "lab"), ("simulator", "sabotages")])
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
    assert parts("skipped", done) == ["lab"]
    assert "a reason" in done.stdout.partition("== summary")[2]
    assert repository.run(".ci/run", CI="true", **machine).returncode == 3


def test_all_leaves_out_the_parts_that_have_passed_on_these_files(repository):
    assert repository.run("scripts/test", "lab").returncode == 0
    done = repository.run("scripts/test", "all", HOSTS="false")
    assert done.returncode == 1
    assert parts("passed", done) == ["lint", "unit", "simulator", "sabotages", "rack", "versions"]
    assert parts("passed", repository.run("scripts/test", "all")) == ["hosts"]
    assert repository.run("scripts/test", "all", HOSTS="false").returncode == 0

    repository.write("new.txt", "new\n")
    repository.commit()
    assert len(parts("passed", repository.run("scripts/test", "all"))) == 8


@pytest.mark.parametrize("then", ["nothing", "a change", "a failure", "a recorded failure"])
def test_a_recorded_pass_counts_in_another_clone_until_it_is_void(repository, then):
    assert repository.run("scripts/test", "record").returncode == 1
    assert repository.run("scripts/test", "rack").returncode == 0
    assert repository.run("scripts/test", "record").returncode == 0
    repository.git("clean", "--force", "-dx")
    if then == "a change":
        repository.write("new.txt", "new\n")
        repository.commit()
    if then.endswith("failure"):
        repository.run("scripts/test", "rack", RACK="false")
    if then == "a recorded failure":
        repository.run("scripts/test", "record")
        repository.git("clean", "--force", "-dx")
    repeated = parts("passed", repository.run("scripts/test", "all"))
    assert "hosts" in repeated
    assert ("rack" in repeated) == (then != "nothing")


@pytest.mark.parametrize(
    ("words", "variables"),
    [
        (["rest"], {}),
        (["lab", "-k", "test_a"], {}),
        (["lab"], {"PYTEST_ADDOPTS": "-k test_a"}),
        (["lab"], {"a": "pytest.skip('no browser')"}),
        (["lab"], {"a": "open('new.txt', 'w').close()"}),
    ],
    ids=["the gate", "arguments", "a variable", "a skip", "an edit"],
)
def test_less_than_the_whole_part_on_the_commit_does_not_count(repository, words, variables):
    repository.run("scripts/test", *words, **variables)
    repository.git("clean", "--force")
    assert "lab" in parts("passed", repository.run("scripts/test", "all"))


def test_a_later_failure_takes_a_pass_back(repository):
    assert repository.run("scripts/test", "rack").returncode == 0
    assert repository.run("scripts/test", "rack", RACK="false").returncode == 1
    assert "rack" in parts("passed", repository.run("scripts/test", "all"))


@pytest.mark.long
def test_without_real_nodes_the_demo_is_simulated_and_says_so():
    contained = ["setpriv", "--inh-caps=-all", "--bounding-set=-sys_admin"] if os.geteuid() == 0 else []
    said = subprocess.check_output([*contained, TOP / "scripts/demo"], text=True, timeout=600)
    assert "no real nodes, because" in said.splitlines()[0]
    assert "that was a simulation" in said.splitlines()[-1]
    after = said.partition("> kill n2")[2]
    assert "proven node=2 proof=agent" in after
    assert len(re.findall("runs on n[13]", after)) == 6
