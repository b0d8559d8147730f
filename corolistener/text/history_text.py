"""Formats past events as human-readable text for the `why` and `incident` commands."""

from collections.abc import Iterator
from datetime import datetime

from corolistener.logs.catalogue import CATALOGUE


def format_time(time: datetime | str) -> str:
    """Format a time in UTC with a precision of one second. The options --at and --since accept this format."""
    return f"{(time if isinstance(time, str) else time.isoformat())[:19]}Z"


def format_offset(ms: int) -> str:
    """Format a time for a table column: ` +3.250 s`."""
    return f"{ms / 1000:+8.3f} s"


def explain_log_code(code: str) -> str:
    """Return the explanation of a log code, to be appended to a log line. Return '' if the code is unknown to this version."""
    return f": {CATALOGUE[code].meaning}" if code in CATALOGUE else ""


def last_words_lines(node: str, fields: dict[str, str]) -> Iterator[str]:
    """Format a `last-words` log entry as lines of text. A node writes such an entry to record why it may soon be reset."""
    why = fields["why"]
    yield f"{node} wrote at {format_time(fields['at'])}, before it went down: {why}{explain_log_code(why.partition(' ')[0])}"
    for line in fields["warnings"].splitlines():
        yield f"  {line}"
