"""A temporary repository with the real scripts for tests and releases, and three tiny tests in place of the project's."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
SOURCE = "corolistener/__init__.py"
FILES = (
    ".ci/run",
    "scripts/privileged",
    "scripts/release",
    "scripts/setup",
    "scripts/test",
    "scripts/version",
    ".gitignore",
    "debian/changelog",
    "docs/reference/compatibility.md",
    "scripts/lib/bench/figures.toml",
    "scripts/lib/bench/headlines.py",
)
PARTS = f"""
export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1
part_lab() {{ setup && {sys.executable} -m pytest -v -ra --rootdir=. tests/lab "$@"; }}
for part in lint unit simulator sabotages hosts rack versions; do
    eval "part_$part() {{ eval \\"\\${{${{part^^}}:-}}\\"; }}"
done
"""
TEST = """
import os, pytest
def test_{0}():
    exec(os.environ.get("{0}", ""))
"""
"""The variable `a` is the body of test_a, in the part `lab`. The variable RACK is the body of the part `rack`, and so on."""


class Repository:
    """It has the version 0.1.1.dev0, and something new."""

    def __init__(self, path: Path) -> None:
        self.path = path
        for name in FILES:
            (path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(TOP / name, path / name)
        self.write("scripts/setup", '#!/bin/sh\nexit "${SETUP:-0}"\n')
        self.write("scripts/privileged", '#!/bin/sh\necho "$UNABLE"\n[ -z "$UNABLE" ]\n')
        self.write(SOURCE, '__version__ = "0.1.1.dev0"\n')
        self.write("CHANGELOG.md", "## Unreleased\n\n- New.\n\n## 0.1.0\n\n- Old.\n")
        script = self.read("scripts/test").replace("\nunable=", PARTS + "unable=")
        # At idle priority, a part could wait for minutes beside other tests.
        self.write("scripts/test", script.replace("chrt --idle 0 ", "").replace("echo 19", "echo 0"))
        for name in "abc":
            self.write(f"tests/lab/test_{name}.py", TEST.format(name))
        self.git("init", "-q", "-b", "main")
        self.commit()

    def run(self, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a program there, without the settings of the user and of an outer repository."""
        who = {f"GIT_{role}_{key}": "test@example.org" for role in ("AUTHOR", "COMMITTER") for key in ("NAME", "EMAIL")}
        clean = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "PYTEST_"))}
        env = {**clean, **who, "CI": "", **variables, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull}
        return subprocess.run(words, cwd=self.path, env=env, capture_output=True, text=True, timeout=60, check=False)

    def git(self, *words: str) -> str:
        done = self.run("git", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def commit(self) -> None:
        self.git("add", "-A")
        self.git("commit", "-q", "-m", "work")

    def release(self, *words: str, **variables: str) -> tuple[int, str]:
        """Return the exit status and what was printed."""
        done = self.run("scripts/release", *words, **variables)
        return done.returncode, done.stdout + done.stderr

    def read(self, name: str) -> str:
        return (self.path / name).read_text(encoding="utf-8")

    def write(self, name: str, text: str) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(text, encoding="utf-8")

    def state(self) -> tuple[str, str, str]:
        """Return the last commit, the tags, and the branch with the changed files."""
        return self.git("rev-parse", "HEAD"), self.git("tag"), self.git("status", "--porcelain", "--branch")
