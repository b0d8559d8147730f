"""The results of each part of `scripts/test all`, in the directory `test-results` of git's own directory.

PART.jsonl gets a line for each test that ends. PART.json lists the part's tests, each with the checksum of its content.
"""

import contextlib
import json
import os
import re
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from record.content import Content

TOP = Path(__file__).resolve().parents[2]
PARTS = ("lint", "types", "unit", "wheel", "scenarios", "lab", "hosts", "trixie", "rack")
PASSED = "passed"
SECOND_TRY = "passed only at a second try"
SKIPPED = "skipped"
UNABLE = "skipped, but a release needs them"
FAILED = "failed"
MISSING = "missing"
NEEDED = re.compile(r"\bno (lab|hosts|VMs|guest|rack|shared disk|Xen|RPM) ")
SHOWN_MOST = 10


class Result(NamedTuple):
    test: str
    checksum: str
    outcome: str
    why: str = ""


class Part:
    """The record of one part."""

    def __init__(self, name: str) -> None:
        directory = (
            TOP / subprocess.check_output(["git", "rev-parse", "--git-path", "test-results"], cwd=TOP, text=True).strip()
        )
        directory.mkdir(exist_ok=True)
        self._log = directory / f"{name}.jsonl"
        self._list = directory / f"{name}.json"
        self._results: dict[str, list[Result]] = defaultdict(list)
        self._log.touch()
        for line in self._log.read_text().splitlines():
            with contextlib.suppress(ValueError):  # a run was killed while it wrote
                result = Result(*json.loads(line))
                self._results[result.test].append(result)

    def add(self, result: Result) -> None:
        with self._log.open("a") as log:
            log.write("\n" + json.dumps(result))

    def expect(self, content: Content, checksums: dict[str, str]) -> None:
        """Store which tests the part has with this content."""
        new = self._list.with_suffix(f".{os.getpid()}")
        new.write_text(json.dumps({content.whole: checksums}))
        new.replace(self._list)

    def failures(self) -> set[str]:
        """Return the tests whose last run has failed, with whatever content."""
        return {test for test, results in self._results.items() if results and results[-1].outcome == FAILED}

    def state(self, test: str, checksum: str) -> str:
        results = [each for each in self._results[test] if each.checksum == checksum]
        if not results:
            return MISSING
        last = results[-1]
        if last.outcome == PASSED and any(each.outcome == FAILED for each in results):
            return SECOND_TRY
        if last.outcome == SKIPPED and NEEDED.search(last.why):
            return UNABLE
        return last.outcome

    def by_state(self, content: Content) -> dict[str, list[str]]:
        """Return a line for each test, by its state; nothing if the part has not begun with this content."""
        lists = json.loads(self._list.read_text()) if self._list.exists() else {}
        found = defaultdict(list)
        for test, checksum in lists.get(content.whole, {}).items():
            state = self.state(test, checksum)
            found[state].append(f"{test}: {self._results[test][-1].why}" if state in (SKIPPED, UNABLE) else test)
        return found


def report() -> bool:
    """Print the state of all parts, and return whether it allows a release."""
    content = Content(TOP)
    complete = True
    for name in PARTS:
        found = Part(name).by_state(content)
        counts = ", ".join(f"{len(tests)} {state}" for state, tests in found.items())
        print(f"{name:10} {counts or 'missing: not begun since the last change'}")
        for state in (FAILED, UNABLE, SECOND_TRY, SKIPPED, MISSING):
            tests = found.get(state, [])
            for test in tests[:SHOWN_MOST] if state in (MISSING, UNABLE) else tests:
                print(f"    {state}: {test}")
        if not found or found.keys() & {FAILED, UNABLE, MISSING}:
            complete = False
    return complete
