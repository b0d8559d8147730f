"""scripts/release, with the real files in a temporary repository."""

import os
import re
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

import corolistener

TOP = Path(__file__).resolve().parent.parent
SOURCE = "corolistener/__init__.py"
FILES = ("scripts/release", "scripts/test", "CHANGELOG.md", SOURCE)
PARTS = r"""
for part in $(compgen -A function part_ | cut -d_ -f2); do
    eval "part_$part() { [ $part != \"\${PART:-}\" ] || eval \"\$DOES\"; }"
done
"""
"""Replaces the parts of scripts/test: the part $PART runs $DOES, and all others pass."""
UNTESTED = (1, "scripts/release: `scripts/test all` has not passed on this commit: run it first, as root\n")


class Repository:
    """A repository with the files that a release needs, version 0.1.0 and something new. `path`: its directory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        for name in FILES:
            (path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(TOP / name, path / name)
        self.write(SOURCE, self.read(SOURCE).replace(corolistener.__version__, "0.1.0"))
        self.write("CHANGELOG.md", self.read("CHANGELOG.md").replace("## Unreleased\n", "## Unreleased\n\n- New.\n", 1))
        script = self.read("scripts/test").replace("\nparts=(", PARTS + "parts=(")
        self.write("scripts/test", script.replace("chrt --idle 0", "").replace("echo 19", "echo 0"))  # it must not starve
        (path / "scripts/setup").symlink_to("/bin/true")
        self.git("init", "-q", "-b", "main")
        self.commit()
        (path / ".git/tested-commit").write_text(self.git("rev-parse", "HEAD") + "\n")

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
    assert repository.release("0.2.0")[0] == 0
    before = repository.state()
    status, said = repository.release("0.3.0")
    assert (status, said) == (1, "scripts/release: CHANGELOG.md: write what has changed under `## Unreleased` first\n")
    assert repository.state() == before


@pytest.mark.parametrize("words", [(), ("all", "unit")], ids=["gate", "one part"])
def test_a_new_commit_needs_all_tests_again(repository: Repository, words: tuple[str, ...]) -> None:
    repository.write("new.txt", "new\n")
    repository.commit()
    assert repository.run("scripts/test", *words).returncode == 0
    before = repository.state()
    assert repository.release("0.2.0") == UNTESTED
    assert repository.release("0.2.0", "--dry-run")[0] == 0
    assert repository.state() == before


@pytest.mark.parametrize(
    ("part", "does", "status"),
    [
        ("rack", "false", 1),
        ("scenarios", "false", 1),
        ("scenarios", "kill -9 $$", 1),
        ("lab", "echo 'SKIPPED [9] conftest.py:36: no lab here: needs root'", 0),
        ("hosts", "echo 'SKIPPED [1] test_xen_hosts.py:16: no Xen here: not installed: gcc'", 0),
        ("unit", "touch new.txt", 0),
    ],
)
def test_a_run_that_fails_skips_the_lab_or_meets_changes_does_not_count(
    repository: Repository, part: str, does: str, status: int
) -> None:
    assert repository.run("env", f"PART={part}", f"DOES={does}", "scripts/test", "all").returncode == status
    repository.git("clean", "-f")
    assert repository.release("0.2.0") == UNTESTED


def test_a_run_without_micromamba_does_not_count(repository: Repository) -> None:
    (reason,) = re.findall(r'skip\("(.*micromamba.*)"\)', (TOP / "tests/lab/install/test_rpm.py").read_text())
    done = repository.run("env", "PART=hosts", f"DOES=echo 'SKIPPED [3] test_rpm.py:53: {reason}'", "scripts/test", "all")
    assert "does not count for a release" in done.stdout
    assert repository.release("0.2.0") == UNTESTED


def test_a_commit_that_fails_leaves_nothing_behind(repository: Repository) -> None:
    hook = repository.path / ".git/hooks/pre-commit"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\necho not today >&2\nexit 1\n")
    hook.chmod(0o755)
    before = repository.state()
    status, said = repository.release("0.2.0")
    assert (status, said) == (1, "scripts/release: git commit: not today\n")
    assert repository.state() == before
