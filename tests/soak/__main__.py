"""The program behind `scripts/test soak`. Its argument is the number of minutes; with 0, it only reports."""

import signal
import subprocess
import sys
import time
from pathlib import Path

from soak import groups
from soak.groups import NONE, Group

TOP = Path(__file__).resolve().parents[2]
RESULTS = groups.FILE.relative_to(TOP)
PASSED = 0
FAILED = 1
INCOMPLETE = 3
"""The exit statuses of scripts/test."""


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=TOP, text=True).strip()


def clean_commit() -> str:
    """Return the commit that is checked out, or end the program if the files differ from it."""
    if git("status", "--porcelain", "--", f":!{RESULTS}"):
        sys.exit("soak: a result belongs to a commit: commit or remove what `git status` shows")
    return git("rev-parse", "--short=8", "HEAD")


def play(group: Group) -> int:
    """Run a group, put the result into it, and return the exit status. An INCOMPLETE run has no result."""
    commit = clean_commit()
    print(f"\n== soak: {group.name}", flush=True)
    status = subprocess.call([TOP / "scripts/test", "all", group.part, f"--group={group.name}"])
    if clean_commit() != commit:
        sys.exit("soak: the commit has changed during the run, so its result does not count: soak in a checkout of its own")
    if status == PASSED:
        group.passed = commit
        group.passed_at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        group.failed = NONE
    elif status == FAILED:
        group.failed = commit
    elif status != INCOMPLETE:
        sys.exit(f"soak: scripts/test has ended with status {status}, so {group.name} has no result")
    return status


def report(known: list[Group]) -> None:
    print(f"\n== the soak, by {RESULTS}")
    for group in groups.by_urgency(known):
        if group.failed != NONE:
            result = f"FAILED at {group.failed}"
        elif group.passed == NONE:
            result = "has not run"
        else:
            result = f"has not run since it passed at {group.passed}, {group.passed_at}"
        print(f"{group.name:54} {result}")


def main(minutes: float) -> int:
    deadline = time.monotonic() + 60 * minutes
    known = groups.read()
    incomplete = []
    due = groups.by_urgency(known) if minutes else []
    for group in due:
        if play(group) == INCOMPLETE:
            incomplete.append(group.name)
        groups.write(known)
        if time.monotonic() >= deadline:
            break
    report(known)
    for name in incomplete:
        print(f"soak: this machine could not run all tests of `{name}`; its summary above says why", file=sys.stderr)
    if any(group.failed != NONE for group in known):
        return FAILED
    return INCOMPLETE if incomplete else PASSED


signal.signal(signal.SIGINT, signal.SIG_DFL)
sys.exit(main(float(sys.argv[1])))
