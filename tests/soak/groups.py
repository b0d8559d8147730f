"""Reads and writes groups.txt, which has the groups and their last results."""

import re
from dataclasses import astuple, dataclass
from pathlib import Path

FILE = Path(__file__).with_name("groups.txt")
NONE = "-"
HEAD = """\
# The groups of the soak (docs/testing.md). A test belongs to the first line of its part whose pattern is found in its id.
# Columns: part, pattern, commit and UTC time of the last pass, commit of a failure since then. `scripts/test soak` writes them.
"""


@dataclass
class Group:
    part: str
    pattern: str
    passed: str
    passed_at: str
    failed: str

    @property
    def name(self) -> str:
        return f"{self.part} {self.pattern}"


def read() -> list[Group]:
    found = []
    for number, line in enumerate(FILE.read_text(encoding="utf-8").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            group = Group(*line.split())
            re.compile(group.pattern)
        except (TypeError, re.error):
            raise SystemExit(
                f"{FILE}:{number}: write a part, a regular expression and three results: lab /vms/ - - -"
            ) from None
        found.append(group)
    return found


def write(groups: list[Group]) -> None:
    lines = ["{:9} {:44} {:8} {:19} {}\n".format(*astuple(group)) for group in groups]
    FILE.write_text(HEAD + "".join(lines), encoding="utf-8")


def of_test(groups: list[Group], part: str, test: str) -> Group:
    """Return the group of the test with this id. The last line of each part matches every test."""
    return next(group for group in groups if group.part == part and re.search(group.pattern, test))


def by_urgency(groups: list[Group]) -> list[Group]:
    """Return the known failures, then what has never passed, then the rest, oldest first."""
    return sorted(groups, key=lambda group: (group.failed == NONE, group.passed != NONE, group.passed_at))
