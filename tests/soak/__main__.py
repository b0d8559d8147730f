"""What `scripts/test soak` does before and after its parts: `python -m soak begin|again|report PART...`."""

import sys
from collections import Counter
from dataclasses import replace

from soak import record
from soak.record import Outcome


def begin(parts: list[str]) -> None:
    """End the program if no result could be recorded."""
    for part in parts:
        record.read(part)
    if record.clean_commit() is None:
        sys.exit("soak: a result belongs to a commit: commit or remove what `git status` shows")


def again(parts: list[str]) -> None:
    """Make every test due that has passed."""
    for part in parts:
        with record.changing(part) as results:
            for test, result in results.items():
                if result.outcome == Outcome.PASSED:
                    results[test] = replace(result, outcome=Outcome.DUE)


def report(parts: list[str]) -> None:
    """Print the state of each part, and end with status 1 if a failure is known."""
    known = {part: record.read(part) for part in parts}
    failed = False
    print("\n== the soak")
    for part, results in known.items():
        if not results:
            print(f"{part:10} has not run")
            continue
        counts = Counter(result.outcome for result in results.values())
        outcomes = ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome if counts[outcome])
        hours = sum(result.seconds for result in results.values()) / 3600
        print(f"{part:10} {outcomes}; the recorded durations add up to {hours:.2f} h")
        for test, result in results.items():
            if result.outcome in (Outcome.FAILED, Outcome.SKIPPED):
                print(f"    {result.outcome} at {result.commit}: {test}")
        failed = failed or Outcome.FAILED in counts
    sys.exit(1 if failed else 0)


VERBS = {"begin": begin, "again": again, "report": report}
VERBS[sys.argv[1]](sys.argv[2:])
