"""Reads and writes the record: a file for each part, with a line for each test.

A line has the outcome, the commit, the seconds with set-up, and the test's id. At idle priority, the seconds are processor
time. A run of a whole part adds the new tests, and drops those that are gone. A failure stays even then: delete its line when
the renamed test has passed.
"""

import fcntl
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

FOLDER = Path(__file__).resolve().with_name("results")
TOP = FOLDER.parents[2]


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "skipped"
    DUE = "due"


@dataclass(frozen=True)
class Result:
    outcome: Outcome = Outcome.DUE
    commit: str = "-"
    seconds: float = 0


def clean_commit() -> str | None:
    """Return the commit that is checked out, or None if other files than the record differ from it."""
    status = ["git", "--no-optional-locks", "status", "--porcelain", "--", f":!{FOLDER.relative_to(TOP)}"]
    if subprocess.check_output(status, cwd=TOP):
        return None
    return subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=TOP, text=True).strip()


def read(part: str) -> dict[str, Result]:
    """Return the results by the ids of their tests."""
    file = FOLDER / f"{part}.txt"
    if not file.exists():
        return {}
    results = {}
    for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
        try:
            outcome, commit, seconds, test = line.split(maxsplit=3)
            results[test] = Result(Outcome(outcome), commit, float(seconds))
        except ValueError:
            raise SystemExit(f"{file}:{number}: not an outcome, a commit, seconds and a test: delete the line") from None
    return results


@contextmanager
def changing(part: str) -> Iterator[dict[str, Result]]:
    """Yield the results of a part, and store them afterwards. Other processes wait meanwhile."""
    FOLDER.mkdir(exist_ok=True)
    lock = os.open(FOLDER, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        results = read(part)
        yield results
        draft = FOLDER / "draft"
        with draft.open("w", encoding="utf-8") as file:
            for test, result in sorted(results.items()):
                file.write(f"{result.outcome:7} {result.commit:8} {result.seconds:6.1f} {test}\n")
        draft.replace(FOLDER / f"{part}.txt")
    finally:
        os.close(lock)
