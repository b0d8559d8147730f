"""Writes the manual page corolistener-log(7) from the catalogue of log lines.

`python -m corolistener.logs.pages` regenerates both files."""

import logging
from collections.abc import Iterator
from pathlib import Path

from corolistener.logs.catalogue import CATALOGUE
from corolistener.wire import former

QUOTES = "The log is in UTF-8. A value that is not one plain ASCII word is quoted and escaped as in JSON."
FIELDS = "Each code is listed with all fields that it can have. A line omits the fields that are empty or do not apply."
DETAILS = "Entries with the severity debug are not in the log. `corolistener events --details` shows them."
FORMER = (
    *(f"The log repeats each line of `{new}` with its former code, `{old}`." for new, old in former.CODES.items()),
    *(f"`{code}` repeats `{new}` as the field `{old}`." for code, each in former.FIELDS.items() for new, old in each.items()),
    f"`events --code` also accepts these former codes, and codes that are never written: {', '.join(former.UNUSED_CODES)}.",
)


def render_man_page() -> str:
    """Return the text of docs/man/corolistener-log.7."""
    return "\n".join(_roff_lines()) + "\n"


def _roff_lines() -> Iterator[str]:
    yield '.TH COROLISTENER-LOG 7 "2026-12-19" "corolistener" "Miscellaneous"'
    yield ".SH NAME"
    yield "corolistener-log \\- what the lines of corolistener's log mean, and what to do"
    yield ".SH DESCRIPTION"
    yield "A line has a time, a severity, a code and fields. Codes do not change between versions."
    yield escape_roff(FIELDS)
    yield escape_roff(QUOTES)
    yield escape_roff(DETAILS)
    yield ".SH CODES"
    for code, entry in sorted(CATALOGUE.items()):
        yield ".TP"
        yield f'.BR {code} " ({logging.getLevelName(entry.severity).lower()})"'
        yield escape_roff(entry.meaning)
        if entry.remedy:
            yield ".br"
            yield escape_roff(entry.remedy)
        if entry.fields:
            yield ".br"
            yield escape_roff(f"Fields: {', '.join(entry.fields)}.")
    yield ".SH FORMER NAMES"
    yield "\n.br\n".join(map(escape_roff, FORMER))
    yield ".SH SEE ALSO"
    yield ".BR corolistener (8),"
    yield ".BR corolistener.toml (5)"


def escape_roff(text: str) -> str:
    """Escape backslashes and hyphens for man(7), and prevent the text from being read as a roff command."""
    text = text.replace("\\", "\\e").replace("-", "\\-").replace("`", '"')
    return f"\\&{text}" if text.startswith((".", "'")) else text


def write_man_page(docs: Path) -> None:
    """Write the manual page corolistener-log(7) into the directory `docs`."""
    (docs / "man/corolistener-log.7").write_text(render_man_page(), encoding="utf-8")


if __name__ == "__main__":
    write_man_page(Path(__file__).parents[2] / "docs")
