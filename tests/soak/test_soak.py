"""`scripts/test soak`."""

import re
import sys

import pytest
from repository import GROUPS, TOP, Repository, played

from soak import groups


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def soak(repository, status=0, **variables):
    done = repository.run("scripts/test", "soak", "--minutes", "60", **variables)
    assert done.returncode == status, done.stdout + done.stderr
    return played(done.stdout)


def results(repository):
    """Return the commits of each group's last pass, and of its failure."""
    lines = [line.split() for line in repository.read(GROUPS).splitlines() if line.startswith("unit")]
    return [(passed, failed) for _, _, passed, _, failed in lines]


def test_every_test_of_all_has_a_group():
    (parts,) = re.findall(r"all:\) parts=\((.*)\)", (TOP / "scripts/test").read_text())
    last = {group.part: group.pattern for group in groups.read()}
    assert last == dict.fromkeys(set(parts.split()) - {"lint", "types", "wheel"}, ".")


def test_the_longest_untested_group_runs_first(repository):
    repository.write(GROUPS, "unit test_a 1a 2020-02-01T00:00:00 -\nunit test_b 2b 2020-01-01T00:00:00 -\nunit . - - -\n")
    assert soak(repository) == "cba"
    assert results(repository) == [(repository.state()[0][:8], "-")] * 3


def test_a_failure_runs_first_and_stays_until_it_passes(repository):
    commit = repository.state()[0][:8]
    assert soak(repository, 1, c="os._exit(9)") == "ab"
    assert soak(repository, 1, c="pytest.skip('no rack here: needs root')") == "cab"
    assert results(repository)[2] == ("-", commit)
    assert soak(repository, PYTEST_ADDOPTS="-k test_a") == "cab"
    assert results(repository)[2] == (commit, "-")


def test_no_group_begins_after_the_time_and_the_next_run_goes_on(repository):
    no_time = ["env", "--chdir=tests", sys.executable, "-m", "soak", "1e-12"]
    assert played(repository.run(*no_time).stdout) == "a"
    assert soak(repository) == "bca"


def test_tools_that_cannot_be_installed_are_no_failure_of_the_commit(repository):
    assert soak(repository, 3, SETUP="1") == ""
    assert results(repository) == [("-", "-")] * 3


def test_a_file_that_cannot_be_imported_is_not_forgotten(repository):
    repository.write("tests/unit/test_b.py", "import no_such_module\n")
    repository.commit()
    soak(repository, 1)
    assert results(repository)[1] == ("-", repository.state()[0][:8])


def test_a_checkout_that_differs_from_its_commit_gets_no_result(repository):
    assert soak(repository, 1, a="open('new.txt', 'w').close()") == "a"
    assert soak(repository, 1) == ""
    assert results(repository) == [("-", "-")] * 3


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", "unit ( - - -"])
def test_a_damaged_line_is_named(repository, line):
    repository.write(GROUPS, f"unit . - - -\n{line}\n")
    (said,) = repository.run("scripts/test", "soak", "--minutes=0").stderr.splitlines()
    assert f"{GROUPS}:2: write a part" in said


@pytest.mark.parametrize(
    "words", ["soak", "soak --minutes -1", "soak --minutes 5 unit", "all --minutes 5", "all unti", "release -x"]
)
def test_a_mistake_costs_one_line(repository, words):
    done = repository.run("scripts/test", *words.split())
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (2, "", 1)
