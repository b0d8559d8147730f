"""Formats past events as human-readable text for the `why` and `incident` commands."""

from collections.abc import Iterator
from datetime import datetime

from corolistener.daemon.catalogue import CATALOGUE


def when(time: datetime | str) -> str:
    """Return a time in UTC, to the second, as the options --at and --since accept it."""
    return f"{(time if isinstance(time, str) else time.isoformat())[:19]}Z"


def seconds(ms: int) -> str:
    """Format a time for a table column: ` +3.250 s`."""
    return f"{ms / 1000:+8.3f} s"


def meaning(code: str) -> str:
    """Return the meaning of a log code as a suffix for its log line; '' for an unknown code, such as one
    from a newer version."""
    return f": {CATALOGUE[code].meaning}" if code in CATALOGUE else ""


def last_words(node: str, fields: dict[str, str]) -> Iterator[str]:
    """Format a `last-words` log entry, in which a node recorded why it might be reset. Yields the lines."""
    why = fields["why"]
    yield f"{node} wrote at {when(fields['at'])}, before it went down: {why}{meaning(why.partition(' ')[0])}"
    for line in fields["warnings"].splitlines():
        yield f"  {line}"
