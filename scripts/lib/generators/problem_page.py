"""Generates docs/reference/problems.md from the rules in corolistener/diagnosis."""

import os
import re
from pathlib import Path

import corolistener.diagnosis.problems  # noqa: F401 - fills RULES
from corolistener.diagnosis.rule import ERROR, NOTE, RULES, WARNING

PAGE = Path(__file__).parents[3] / "docs/reference/problems.md"
INTRODUCTION = """\
# Problems

`scripts/pages` generates this page from the rules in `corolistener/diagnosis`.

`corolistener status`, the other views, the metrics and the notifications show the same problems.
The code of a problem never changes. The [self-check](docs/guide/monitoring.md#the-self-check) adds what `check` finds.
"""
SECTIONS = {
    ERROR: "## Errors\n\nAn error means that something does not work.",
    WARNING: "## Warnings\n\nA warning means that the next failure may cost more.",
    NOTE: "## Notes\n\nA note is no fault.",
}


def page() -> str:
    """Return the text of the page."""
    lines = [INTRODUCTION]
    for level, head in SECTIONS.items():
        lines += [head, "", "| code | meaning | remedy |", "|---|---|---|"]
        lines += [
            f"| `{code}` | {rule.meaning} | {rule.remedy} |" for code, rule in sorted(RULES.items()) if rule.level == level
        ]
        lines.append("")
    return re.sub(r"(?<=\]\()docs/[^)#]+", lambda path: os.path.relpath(path[0], "docs/reference"), "\n".join(lines))
