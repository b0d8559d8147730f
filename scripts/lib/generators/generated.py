"""Writes all files that are generated from the code; scripts/pages calls it."""

import sys
import tomllib
from collections.abc import Callable
from pathlib import Path

from corolistener.logs import pages as log_page
from generators import command_page, completion, json_page, problem_page, rule_page, settings_pages

TOP = Path(__file__).parents[3]
FILES: dict[Path, Callable[[], str]] = {
    command_page.PAGE: command_page.page,
    settings_pages.MANUAL: lambda: settings_pages.pages()[settings_pages.MANUAL],
    settings_pages.EXAMPLE: lambda: settings_pages.pages()[settings_pages.EXAMPLE],
    json_page.PAGE: json_page.manual,
    TOP / "docs/man/corolistener-log.7": log_page.render_man_page,
    problem_page.PAGE: problem_page.page,
    rule_page.PAGE: rule_page.page,
    completion.FILE: completion.rendered,
}
"""Each file, and the function that returns its text."""


def write_files() -> int:
    """Write each stale file, and return the exit status. A mistake in the source of one file does not stop the others."""
    status = 0
    for path, render in FILES.items():
        try:
            text = render()
        except (settings_pages.Incomplete, tomllib.TOMLDecodeError) as error:
            print(f"pages: cannot write {path.relative_to(TOP)}: {error}", file=sys.stderr)
            status = 1
            continue
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            path.write_text(text, encoding="utf-8")
            print(f"pages: wrote {path.relative_to(TOP)}")
    return status


if __name__ == "__main__":
    sys.exit(write_files())
