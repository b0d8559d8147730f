"""Describes the problems of a corosync.conf."""

from dataclasses import dataclass
from enum import Enum

from corolistener.coroconf.tree import Document


class Severity(Enum):
    """How serious a problem in corosync.conf is.

    - ERROR: corosync or corolistener cannot work.
    - WARNING: a setting is ignored, or is probably a mistake.
    - INFO: nothing is wrong, but the fact is worth knowing.
    """

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


@dataclass(frozen=True, slots=True)
class Problem:
    """One finding about a file. `line` is 1-based, 0 for the whole file. `code` is stable, `text` may change."""

    severity: Severity
    line: int
    code: str
    text: str


def error(line: int, code: str, text: str) -> Problem:
    """Return a Problem that prevents corosync or corolistener from working."""
    return Problem(Severity.ERROR, line, code, text)


def warning(line: int, code: str, text: str) -> Problem:
    """Return a Problem for a setting that is ignored, or probably a mistake."""
    return Problem(Severity.WARNING, line, code, text)


def info(line: int, code: str, text: str) -> Problem:
    """Return a Problem with the severity INFO."""
    return Problem(Severity.INFO, line, code, text)


def line_of(document: Document, path: str) -> int:
    """Return the line number of the last (effective) entry for `path`.

    If the key is not set, return the opening line of the section that should contain the key. If that section occurs several
    times, the last occurrence is used. If the section is missing, return 0.
    """
    entry = document.entry(path)
    if entry is not None:
        return entry.line
    sections = document.sections(path.rpartition(".")[0])
    return sections[-1].line if sections else 0


def number(document: Document, path: str, default: int = 0) -> int:
    """Return the effective value of `path`, or `default` if it is missing or not a number. Another check reports bad values."""
    value = document.get(path)
    return int(value) if value is not None and value.isascii() and value.isdigit() else default
