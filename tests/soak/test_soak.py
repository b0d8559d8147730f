"""`scripts/test soak`."""

import re

import pytest
from repository import RESULTS, TOP, Repository, played


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def soak(repository, status=0, *words, **variables):
    done = repository.run("scripts/test", "soak", "--minutes", "60", "unit", *words, **variables)
    assert done.returncode == status, done.stdout + done.stderr
    return played(done.stdout)


def outcomes(repository):
    return [line.split()[0] for line in repository.read(RESULTS).splitlines()]


def test_the_soak_has_every_part_with_long_tests():
    script = (TOP / "scripts/test").read_text()
    (everything,) = re.findall(r"all:\) parts=\((.*)\)", script)
    (soaked,) = re.findall(r"soak_parts=\((.*)\)", script)
    assert set(soaked.split()) == set(everything.split()) - {"lint", "types", "wheel"}


def test_a_failure_voids_nothing_else_and_stays_until_it_passes(repository):
    assert soak(repository, 1, a="1 / 0", c="os._exit(9)") == "ab"
    assert "ZeroDivisionError" in repository.read("build/soak-failures.log")
    assert soak(repository, 1, "-k", "test_c") == "c"
    assert soak(repository, 1, a="pytest.skip('no tool')") == "a"
    assert outcomes(repository) == ["FAILED", "passed", "passed"]
    assert soak(repository, PYTEST_ADDOPTS="-k test_b") == "a"
    assert soak(repository) == ""
    repository.run("scripts/test", "soak", "--again")
    assert outcomes(repository) == ["due"] * 3


def test_a_test_that_lacks_its_time_or_its_tool_has_not_passed(repository):
    assert soak(repository, 3, SETUP="1") == ""
    assert soak(repository, 1, "-k", "typo") == ""
    soak(repository, 0, "--soak-until=1")
    assert outcomes(repository) == ["due"] * 3
    soak(repository, 3, b="pytest.skip('no browser')")
    assert outcomes(repository) == ["passed", "skipped", "passed"]


def test_neither_a_broken_import_nor_a_new_name_hides_a_failure(repository):
    repository.write("tests/unit/test_b.py", "import no_such_module\n")
    repository.commit()
    soak(repository, 1)
    assert "FAILED" in outcomes(repository)
    repository.git("rm", "tests/unit/test_b.py")
    repository.commit()
    assert soak(repository, 1, c="1 / 0") == "ac"
    repository.git("mv", "tests/unit/test_c.py", "tests/unit/test_d.py")
    repository.commit()
    soak(repository, 1)
    assert outcomes(repository) == ["passed", "FAILED", "passed"]


def test_a_checkout_that_differs_from_its_commit_gets_no_result(repository):
    assert soak(repository, 1, a="open('new.txt', 'w').close()") == "a"
    assert soak(repository, 1) == ""
    assert outcomes(repository) == ["due"] * 3


def test_a_damaged_line_is_named(repository):
    repository.write(RESULTS, "<<<<<<< HEAD\n")
    (said,) = repository.run("scripts/test", "soak", "--minutes=0").stderr.splitlines()
    assert f"{RESULTS}:1: not an outcome" in said


@pytest.mark.parametrize(
    "words", ["soak", "soak --minutes -1", "soak --minutes 5 lint", "all --minutes 5", "all unti", "release -x"]
)
def test_a_mistake_costs_one_line(repository, words):
    done = repository.run("scripts/test", *words.split())
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (2, "", 1)
