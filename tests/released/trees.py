"""The releases, and their source trees from the history of this repository."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[1]
PAGE = CHECKOUT / "docs/reference/compatibility.md"
RELEASES = sorted(each.parent.name for each in HERE.glob("*/rare.json"))
"""The commits that count as released. Each has a directory of what it stored."""


class Release(NamedTuple):
    version: str
    commit: str
    level: int


def numbered_releases() -> list[Release]:
    """Return the releases that have a version, oldest first."""
    rows = re.findall(r"(?m)^\| ([\d.]+), commit `(\w+)` \| (\d+) ", PAGE.read_text(encoding="utf-8"))
    return [Release(version, commit, int(level)) for version, commit, level in rows]


def last_release() -> str:
    """Return the commit of the newest release. It may have today's protocol level."""
    return numbered_releases()[-1].commit


def previous_level() -> int:
    """Return the highest released protocol level below today's.

    It reads the page, because this module also runs with the code of earlier releases.
    """
    (today,) = re.findall(r"(?m)^\| in development \| (\d+) ", PAGE.read_text(encoding="utf-8"))
    return max(each.level for each in numbered_releases() if each.level < int(today))


def oldest_member() -> str:
    """Return the commit of the oldest release that may be a member."""
    return next(each.commit for each in numbered_releases() if each.level == previous_level())


def last_refused_release() -> str:
    """Return the commit of the newest release that is too old to be a member."""
    return [each.commit for each in numbered_releases() if each.level < previous_level()][-1]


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
