"""The releases, and their source trees from the history of this repository."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[1]
RELEASES = sorted(each.parent.name for each in HERE.glob("*/surface.txt"))
"""The commits that count as released. Each has a directory of what it wrote."""


def numbered_releases() -> list[str]:
    """Return the commits of the releases that have a version, oldest first."""
    page = (CHECKOUT / "docs/reference/compatibility.md").read_text(encoding="utf-8")
    return re.findall(r"(?m)^\| [\d.]+, commit `(\w+)`", page)


def last_release() -> str:
    """Return the commit of the newest release."""
    return numbered_releases()[-1]


def tree(commit: str) -> Path | None:
    """Return the source of a commit with its bindings built in place, or None if this checkout lacks the commit.

    It runs with the libraries of this environment. It is kept in .venv, because each node of the lab has its own /tmp.
    """
    place = CHECKOUT / ".venv/releases" / commit
    place.parent.mkdir(exist_ok=True)
    with place.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if place.exists():
            return place
        words = ["git", "-C", str(CHECKOUT), "-c", "tar.umask=022", "archive", commit]  # a daemon refuses writable hooks
        archive = subprocess.run(words, capture_output=True, check=False, timeout=120)
        if archive.returncode:
            return None
        work = place.with_suffix(".new")
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir()
        subprocess.run(["tar", "-x", "-C", work], input=archive.stdout, check=True, timeout=120)
        build = [sys.executable, "setup.py", "-q", "build_ext", "--inplace"]
        subprocess.run(build, cwd=work, env={**os.environ, "CFLAGS": "-O0 -g0"}, capture_output=True, check=True, timeout=900)
        return work.rename(place)
