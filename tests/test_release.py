"""scripts/release and `scripts/test all`, with the real files in a temporary repository."""

import os
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

import corolistener

TOP = Path(__file__).resolve().parent.parent
SOURCE = "corolistener/__init__.py"
FILES = ("scripts/release", "scripts/test", ".gitignore", "CHANGELOG.md", SOURCE)
PARTS = f"""
part_lint() {{ :; }}
part_unit() {{ PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 {sys.executable} -m pytest -v --rootdir=. tests "$@" ${{MORE:-}}; }}
"""
"""The only parts of the repository's scripts/test."""
TEST = """
import os, pytest
def test_{0}():
    exec(os.environ.get("{0}", ""))
"""
UNTESTED = "scripts/release: `scripts/test all` has not passed on this content"


class Repository:
    """A repository with the files that a release needs, version 0.1.0 and something new. `path`: its directory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        for name in FILES:
            (path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(TOP / name, path / name)
        self.write(SOURCE, self.read(SOURCE).replace(corolistener.__version__, "0.1.0"))
        self.write("CHANGELOG.md", self.read("CHANGELOG.md").replace("## Unreleased\n", "## Unreleased\n\n- New.\n", 1))
        self.write("scripts/test", self.read("scripts/test").replace("\nmode=parts", PARTS + "mode=parts"))
        shutil.copytree(TOP / "tests/record", path / "tests/record")
        self.write("tests/record/results.py", self.read("tests/record/results.py") + 'PARTS = ("lint", "unit")\n')
        self.write("tests/conftest.py", 'pytest_plugins = ["record.plugin"]\n')
        (path / "tests/unit").mkdir()
        for name in "abc":
            self.write(f"tests/unit/test_{name}.py", TEST.format(name))
        self.git("init", "-q", "-b", "main")
        self.commit()

    def test_all(self, *variables, status=0):
        """Run `scripts/test all`, and return the tests that ran, in order. The variable `a` is the body of test_a."""
        done = self.run("env", "PYTEST_ADDOPTS=", *variables, "scripts/test", "all")
        assert done.returncode == status, done.stdout + done.stderr
        return "".join(re.findall(r"(?m)^tests/unit/\S+::test_(\w) [A-Z]", done.stdout))

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a program there, without the settings of the user and of an outer repository."""
        who = {f"GIT_{role}_{key}": "test@example.org" for role in ("AUTHOR", "COMMITTER") for key in ("NAME", "EMAIL")}
        clean = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
        env = {**clean, **who, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull}
        return subprocess.run(words, cwd=self.path, env=env, capture_output=True, text=True, timeout=60, check=False)

    def git(self, *words: str) -> str:
        done = self.run("git", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def commit(self) -> None:
        self.git("add", "-A")
        self.git("commit", "-q", "-m", "work")

    def release(self, *words: str) -> tuple[int, str]:
        """Return the exit status and what was printed."""
        done = self.run("scripts/release", *words)
        return done.returncode, done.stdout + done.stderr

    def read(self, name: str) -> str:
        return (self.path / name).read_text(encoding="utf-8")

    def write(self, name: str, text: str) -> None:
        (self.path / name).write_text(text, encoding="utf-8")

    def state(self) -> tuple[str, str, str]:
        """Return the last commit, the tags and the changed files."""
        return self.git("rev-parse", "HEAD"), self.git("tag"), self.git("status", "--porcelain")


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path)


def test_a_release_is_one_commit_with_an_annotated_tag(repository: Repository) -> None:
    repository.git("commit", "--allow-empty", "-m", "more work")
    assert repository.run("scripts/test", "all").returncode == 0
    before, source, first = repository.read("CHANGELOG.md"), repository.read(SOURCE), repository.git("rev-parse", "HEAD")
    day = datetime.now(UTC).date()
    status, said = repository.release("0.2.0")
    assert status == 0, said
    days = {str(day), str(datetime.now(UTC).date())}
    assert repository.read("CHANGELOG.md") in {
        before.replace("## Unreleased\n", f"## Unreleased\n\n## 0.2.0 - {each}\n", 1) for each in days
    }
    assert repository.read(SOURCE) == source.replace('__version__ = "0.1.0"', '__version__ = "0.2.0"') != source
    assert repository.git("status", "--porcelain") == ""
    assert repository.git("rev-parse", "HEAD~1") == first
    assert repository.git("cat-file", "-t", "v0.2.0") == "tag"
    assert repository.git("rev-parse", "v0.2.0^{commit}") == repository.git("rev-parse", "HEAD")


def test_a_dry_run_shows_the_changes_and_makes_none(repository: Repository) -> None:
    before = repository.state()
    status, said = repository.release("0.2.0", "--dry-run")
    assert status == 0
    assert '+__version__ = "0.2.0"' in said.splitlines()
    assert "+## 0.2.0 - " in said
    assert repository.state() == before


def test_the_first_release_may_have_the_version_that_is_there(repository: Repository) -> None:
    repository.test_all()
    assert repository.release("0.1.0")[0] == 0
    assert repository.git("tag") == "v0.1.0"


@pytest.mark.parametrize(
    ("version", "why"),
    [
        ("0.1.9", "0.1.9 must be higher than 0.1.10, the newest release"),
        ("0.1.10", "0.1.10 must be higher than 0.1.10, the newest release"),
        ("0.2", "'0.2' is not a version: expected three numbers, for example 1.2.0"),
        ("v0.2.0", "'v0.2.0' is not a version: expected three numbers, for example 1.2.0"),
    ],
)
def test_a_version_that_cannot_follow_is_refused(repository: Repository, version: str, why: str) -> None:
    repository.git("tag", "v0.1.10")
    before = repository.state()
    status, said = repository.release(version)
    assert status != 0
    assert why in said
    assert repository.state() == before


def test_a_version_below_the_present_one_is_refused(repository: Repository) -> None:
    status, said = repository.release("0.0.9")
    assert (status, said) == (1, "scripts/release: 0.0.9 is lower than 0.1.0 in corolistener/__init__.py\n")


def test_changes_that_are_not_committed_are_refused(repository: Repository) -> None:
    repository.write("new.txt", "new\n")
    status, said = repository.release("0.2.0")
    assert (status, said) == (1, "scripts/release: commit or remove these changes first:\n?? new.txt\n")


def test_nothing_new_is_no_release(repository: Repository) -> None:
    repository.test_all()
    assert repository.release("0.2.0")[0] == 0
    before = repository.state()
    status, said = repository.release("0.3.0")
    assert (status, said) == (1, "scripts/release: CHANGELOG.md: write what has changed under `## Unreleased` first\n")
    assert repository.state() == before


def refused(repository):
    before = repository.state()
    status, said = repository.release("0.2.0")
    assert (status, UNTESTED in said, repository.state()) == (1, True, before), said
    return said


def test_only_what_a_change_concerns_runs_again(repository):
    repository.write("tests/unit/test_c.py", "import test_b\n" + TEST.format("c"))
    assert repository.test_all() == "abc"
    assert repository.test_all() == ""
    for file, again in {"CHANGELOG.md": "", "tests/unit/test_b.py": "bc", "tests/conftest.py": "abc", SOURCE: "abc"}.items():
        repository.write(file, repository.read(file) + "# more\n")
        repository.commit()
        assert "unit       missing" in refused(repository)
        assert repository.test_all() == again


def test_a_failure_runs_first_and_its_second_try_is_listed(repository):
    repository.test_all("c=assert False", "a=pytest.skip('no browser')", status=1)
    assert "failed: tests/unit/test_c.py::test_c" in refused(repository)
    assert repository.test_all("a=pytest.skip('no browser')") == "ca"
    status, said = repository.release("0.2.0")
    assert status == 0
    assert "passed only at a second try: tests/unit/test_c.py::test_c" in said
    assert "skipped: tests/unit/test_a.py::test_a: no browser" in said


@pytest.mark.parametrize(
    ("variable", "status"), [("MORE=--until=0", 0), ("MORE=--until=0 -p xdist.plugin -n1", 0), ("b=os._exit(9)", 1)]
)
def test_a_run_that_ends_early_is_resumed(repository, variable, status):
    repository.test_all(variable, status=status)
    assert "1 passed, 2 missing" in refused(repository)
    assert repository.test_all() == "bc"


def test_a_file_that_cannot_be_imported_is_not_forgotten(repository):
    repository.write("tests/unit/test_b.py", "import no_such_module\n")
    repository.commit()
    repository.test_all("MORE=-p xdist.plugin -n1", status=1)
    refused(repository)


def test_a_run_without_real_nodes_or_micromamba_does_not_count(repository):
    (rpm,) = re.findall(r'skip\("(.*micromamba.*)"\)', (TOP / "tests/lab/install/test_rpm.py").read_text())
    for reason in ("no lab here: needs root", "no Xen here: not installed: gcc", rpm):
        repository.test_all(f"a=pytest.skip({reason!r})")
        assert reason in refused(repository)


@pytest.mark.parametrize("words", ["--minutes", "--minutes 0", "--minutes 5 unit", "unti"])
def test_a_mistake_costs_one_line(repository, words):
    done = repository.run("scripts/test", "all", *words.split())
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (2, "", 1)


def test_a_commit_that_fails_leaves_nothing_behind(repository: Repository) -> None:
    repository.test_all()
    hook = repository.path / ".git/hooks/pre-commit"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\necho not today >&2\nexit 1\n")
    hook.chmod(0o755)
    before = repository.state()
    status, said = repository.release("0.2.0")
    assert (status, said.splitlines()[-1]) == (1, "scripts/release: git commit: not today")
    assert repository.state() == before
