"""scripts/release and scripts/version."""

import itertools
import re

import pytest
from bench import headlines
from packaging.version import Version

import corolistener
from project.repository import SOURCE, TOP, Repository


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def refused(repository, version="0.2.0", **variables):
    before = repository.state()
    status, said = repository.release(version, **variables)
    assert status != 0, said
    assert repository.state() == before
    return said


@pytest.mark.long
def test_the_checked_commit_is_tagged_and_the_next_one_names_it(repository):
    status, said = repository.release("0.2.0")
    assert status == 0, said
    released = repository.git("rev-parse", "--short=8", "main~")
    assert re.search(r"(?m)^rack +passed in", said)
    assert repository.git("describe", released) == "v0.2.0"
    assert re.match(r"## Unreleased\n\n## 0.2.0 - [\d-]{10}\n\n- New.", repository.git("show", "v0.2.0:CHANGELOG.md"))
    assert repository.git("show", "v0.2.0:debian/changelog").startswith("corolistener (0.2.0) unstable;")

    assert repository.state()[2] == "## main"
    assert repository.read(SOURCE) == '__version__ = "0.2.1.dev0"\n'
    assert repository.read("debian/changelog").startswith("corolistener (0.2.1~dev0) UNRELEASED;")
    releases = repository.read("docs/reference/compatibility.md")
    assert re.search(rf"\| 0.2.0, commit `{released}` (.*)\n\| in development \1", releases)
    assert "write what has changed under `## Unreleased` first" in refused(repository, "0.3.0")


@pytest.mark.long
def test_the_versions_of_a_history_rise_for_pip_and_dpkg(repository):
    for _ in range(10):
        repository.git("commit", "--allow-empty", "-m", "more work")
    assert repository.release("0.1.1")[0] == 0
    repository.git("tag", "--delete", "v0.1.1")
    for_pip = ["0.1.0"]
    for_dpkg = ["0.1.0"]
    for commit in repository.git("rev-list", "--reverse", "-6", "main").split():
        repository.git("checkout", commit)
        for_pip.append(repository.run("scripts/version").stdout.strip())
        for_dpkg.append(repository.run("scripts/version", "--package").stdout.strip())
    assert for_pip[-2:] == ["0.1.1", f"0.1.2.dev13+g{commit[:8]}"]
    for older, newer in itertools.pairwise(for_pip):
        assert Version(older) < Version(newer)
    for older, newer in itertools.pairwise(for_dpkg):
        assert repository.run("dpkg", "--compare-versions", older, "lt", newer).returncode == 0

    repository.write("CHANGELOG.md", "")
    assert repository.run("scripts/version").stdout == f"{for_pip[-1]}.dirty\n"
    (repository.path / ".git").rename(repository.path / "history")
    assert repository.run("scripts/version").stdout == "0.1.2.dev0\n"


def test_debians_changelog_has_the_version_of_the_source():
    version = corolistener.__version__.replace(".dev", "~dev")
    assert (TOP / "debian/changelog").read_text().startswith(f"corolistener ({version}) ")


@pytest.mark.long
def test_the_figures_from_before_the_last_release_are_named(repository):
    before = repository.git("rev-parse", "--short=8", "HEAD")
    assert repository.release("0.2.0")[0] == 0
    runs = dict.fromkeys(headlines.HEADLINES, repository.git("rev-parse", "main~")) | {headlines.RECIPE: before}
    repository.write(
        "scripts/lib/bench/figures.toml", "".join(f'"{part}".commit = "{commit}"\n' for part, commit in runs.items())
    )
    repository.write("CHANGELOG.md", "## Unreleased\n\n- Newer.\n")
    repository.commit()
    status, said = repository.release("0.3.0", "--dry-run")
    assert status == 0
    assert re.findall(r'README.md: "(.+)" is from (\w+)', said) == [(headlines.LAUNCH, before)]


def test_a_dry_run_shows_the_changes_and_makes_none(repository):
    before = repository.state()
    status, said = repository.release("0.2.0", "--dry-run")
    assert status == 0
    assert '+__version__ = "0.2.0"' in said.splitlines()
    assert "+## 0.2.0 - " in said
    assert repository.state() == before


@pytest.mark.parametrize(
    ("version", "why"),
    [
        ("0.1.0", "0.1.0 is lower than 0.1.1 in corolistener/__init__.py"),
        ("0.1.10", "the tag v0.1.10 exists"),
        ("0.2", "'0.2' is not a version: expected three numbers, for example 1.2.0"),
        ("v0.2.0", "'v0.2.0' is not a version: expected three numbers, for example 1.2.0"),
    ],
)
def test_a_version_that_cannot_follow_is_refused(repository, version, why):
    repository.git("tag", "v0.1.10")
    assert why in refused(repository, version)


def test_changes_that_are_not_committed_are_refused(repository):
    repository.write("new.txt", "new\n")
    assert refused(repository) == "scripts/release: commit or remove these changes first:\n?? new.txt\n"


ONLY_IN_THE_GATE = "[ $scope = whole ] || "


@pytest.mark.parametrize(
    "variables",
    [
        {"b": "assert False"},
        {"a": "pytest.skip('no lab here: needs root')"},
        {"a": "pytest.skip('no browser')", "FORCE_COLOR": "1"},
        {"PYTEST_ADDOPTS": "-k test_a"},
        {"HOSTS": "touch new.txt", "RACK": "rm new.txt"},
        {"VERSIONS": "false"},
        {"VERSIONS": "kill -KILL $$"},
        {"VERSIONS": 'ln -s /dev/null "$dir/versions.verdict"; false'},
        {"LINT": ONLY_IN_THE_GATE + "false"},
    ],
    ids=[
        "a failure",
        "a skip",
        "in colour",
        "a choice",
        "an undone edit",
        "the last part",
        "a kill",
        "a full disk",
        "the new version",
    ],
)
def test_tests_that_do_not_pass_release_nothing(repository, variables):
    assert "has not passed" in refused(repository, **variables)


@pytest.mark.long
def test_a_part_that_has_passed_on_the_commit_is_not_repeated(repository):
    assert repository.run("scripts/test", "rack").returncode == 0
    assert repository.release("0.2.0", RACK="false")[0] == 0


@pytest.mark.long
@pytest.mark.parametrize("when", [{"RACK": "echo mine >>.gitignore"}, {"LINT": ONLY_IN_THE_GATE + "echo mine >>.gitignore"}])
def test_an_edit_during_the_tests_is_kept_and_not_released(repository, when):
    commit = repository.state()[0]
    status, said = repository.release("0.2.0", **when)
    assert status == 1
    assert "has changed during the tests" in said
    assert repository.state() == (commit, "", "## main\n M .gitignore")


def test_a_commit_that_fails_leaves_nothing_behind(repository):
    repository.write(".git/hooks/pre-commit", "#!/bin/sh\necho not today >&2\nexit 1\n")
    (repository.path / ".git/hooks/pre-commit").chmod(0o755)
    assert refused(repository).splitlines()[-1] == "scripts/release: git commit: not today"
