"""Writes docs/log.md and the manual page corolistener-log(7) from the catalogue of log lines.

`python -m corolistener.daemon.log_pages` regenerates both files."""

import logging
from collections.abc import Iterator
from pathlib import Path

from corolistener.daemon.catalogue import CATALOGUE

QUOTES = "The log is in UTF-8. Facts that are not one plain ASCII word are quoted as in JSON, control characters as codes."
DETAILS = "Entries with the severity debug are not in the log. `corolistener events --details` shows them."


def page() -> str:
    """Return the text of docs/log.md."""
    return "\n".join(_markdown()) + "\n"


def manual() -> str:
    """Return the text of docs/man/corolistener-log.7."""
    return "\n".join(_roff()) + "\n"


def _markdown() -> Iterator[str]:
    yield "# What the lines of the log mean"
    yield ""
    yield "A line has a time, a severity, a code and facts. Made by `python -m corolistener.daemon.log_pages`."
    yield ""
    yield QUOTES
    yield DETAILS
    yield ""
    yield "| code | severity | meaning | what to do |"
    yield "|---|---|---|---|"
    for code, entry in sorted(CATALOGUE.items()):
        yield f"| {code} | {logging.getLevelName(entry.severity).lower()} | {entry.meaning} | {entry.remedy} |"


def _roff() -> Iterator[str]:
    yield '.TH COROLISTENER-LOG 7 "2026-12-19" "corolistener 0.1" "Miscellaneous"'
    yield ".SH NAME"
    yield "corolistener-log \\- what the lines of corolistener's log mean, and what to do"
    yield ".SH DESCRIPTION"
    yield "A line has a time, a severity, a code and facts. Codes do not change between versions."
    yield escaped(QUOTES)
    yield escaped(DETAILS)
    yield ".SH CODES"
    for code, entry in sorted(CATALOGUE.items()):
        yield ".TP"
        yield f'.BR {code} " ({logging.getLevelName(entry.severity).lower()})"'
        yield escaped(entry.meaning)
        if entry.remedy:
            yield ".br"
            yield escaped(entry.remedy)
    yield ".SH SEE ALSO"
    yield ".BR corolistener (8),"
    yield ".BR corolistener.toml (5)"


def escaped(text: str) -> str:
    """Escape text for man(7): keep backslashes and hyphens, and let no line begin with a control character."""
    text = text.replace("\\", "\\e").replace("-", "\\-").replace("`", '"')
    return f"\\&{text}" if text.startswith((".", "'")) else text


def write(docs: Path) -> None:
    """Write log.md and the manual page corolistener-log(7) into the directory `docs`."""
    (docs / "log.md").write_text(page(), encoding="utf-8")
    (docs / "man/corolistener-log.7").write_text(manual(), encoding="utf-8")


if __name__ == "__main__":
    write(Path(__file__).parents[2] / "docs")
