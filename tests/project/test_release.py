"""scripts/release and scripts/version."""

import itertools
import re

import pytest
from bench import headlines
from packaging.version import Version

import corolistener
from project.repository import RESULTS, SOURCE, TOP, Repository


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def refused(repository, version="0.2.0", **variables):
    before = repository.state()
    status, said = repository.release(version, **variables)
    assert status != 0, said
    assert repository.state() == before
    return said


def test_the_checked_commit_is_tagged_and_the_next_one_names_it(repository):
    status, said = repository.release("0.2.0")
    assert status == 0, said
    released = repository.git("rev-parse", "--short=8", "main~")
    assert f"the release check of 0.2.0, commit {released}" in said
    assert re.search(r"(?m)^unit +has not run$", said)
    assert repository.git("describe", released) == "v0.2.0"
    assert re.match(r"## Unreleased\n\n## 0.2.0 - [\d-]{10}\n\n- New.", repository.git("show", "v0.2.0:CHANGELOG.md"))
    assert repository.git("show", "v0.2.0:debian/changelog").startswith("corolistener (0.2.0) unstable;")

    assert repository.state()[2] == "## main"
    assert repository.read(SOURCE) == '__version__ = "0.2.1.dev0"\n'
    assert repository.read("debian/changelog").startswith("corolistener (0.2.1~dev0) UNRELEASED;")
    releases = repository.read("docs/reference/compatibility.md")
    assert re.search(rf"\| 0.2.0, commit `{released}` (.*)\n\| in development \1", releases)
    assert "write what has changed under `## Unreleased` first" in refused(repository, "0.3.0")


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


@pytest.mark.parametrize(
    "variables", [{"b": "assert False"}, {"PACKAGE": "false"}, {"SEQUENCES": "false"}, {"SEQUENCES": "kill -KILL $$"}], ids=str
)
def test_a_check_that_fails_releases_nothing(repository, variables):
    assert "the release check has not passed" in refused(repository, **variables)


def test_a_failure_that_a_full_disk_cannot_record_releases_nothing(repository):
    lose_the_verdict = 'ln -s /dev/null "$dir/sequences.verdict"; false'
    assert "the release check has not passed" in refused(repository, SEQUENCES=lose_the_verdict)


def test_a_run_without_real_nodes_or_micromamba_does_not_count(repository):
    (rpm,) = re.findall(r'skip\("(.*micromamba.*)"\)', (TOP / "tests/lab/install/test_rpm.py").read_text())
    for reason in ("no lab here: needs root", "this checkout lacks the release", rpm):
        assert reason in refused(repository, a=f"pytest.skip({reason!r})")
    assert repository.release("0.2.0", a="pytest.skip('no browser')")[0] == 0


def test_a_known_failure_of_the_soak_blocks_a_release(repository):
    repository.write(RESULTS, "FAILED 0123abcd 1.0 tests/unit/test_a.py::test_a\n")
    repository.commit()
    assert "FAILED at 0123abcd" in refused(repository)


def test_an_edit_during_the_check_is_kept_and_not_released(repository):
    commit = repository.state()[0]
    status, said = repository.release("0.2.0", SEQUENCES="echo mine >>.gitignore")
    assert status == 1
    assert "has changed during the check" in said
    assert repository.state() == (commit, "", "## main\n M .gitignore")


def test_a_commit_that_fails_leaves_nothing_behind(repository):
    repository.write(".git/hooks/pre-commit", "#!/bin/sh\necho not today >&2\nexit 1\n")
    (repository.path / ".git/hooks/pre-commit").chmod(0o755)
    assert refused(repository).splitlines()[-1] == "scripts/release: git commit: not today"
