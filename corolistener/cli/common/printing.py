"""The filter through which all text of a command passes: no control character and no password of a URL reaches the reader."""

import contextlib
import sys
from collections.abc import Iterable, Iterator
from typing import Any, TextIO, cast

from corolistener.cli.common.colour import ESCAPE
from corolistener.wire import redact
from corolistener.wire.control.arguments import CONTROL


class _Filter:
    """A text stream that replaces control characters by `?`, except line ends and tabs."""

    def __init__(self, stream: TextIO) -> None:
        self.unfiltered = stream

    def write(self, text: str) -> int:
        self.unfiltered.write(make_printable(redact.mask_url_passwords(text), "\n\t").replace(ESCAPE, "\033"))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unfiltered, name)


@contextlib.contextmanager
def filtered_output() -> Iterator[None]:
    """Filter stdout and stderr."""
    out = cast(TextIO, _Filter(sys.stdout))
    err = cast(TextIO, _Filter(sys.stderr))
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        yield


def unfiltered_stream(stream: TextIO) -> TextIO:
    """Return the stream behind the filter: to move the cursor, or to print the exact content of a file."""
    return getattr(stream, "unfiltered", stream)


def make_printable(text: str, kept: str = "") -> str:
    """Return the text with `?` for each control character that is not in `kept`."""
    odd = (each for each in set(text) if CONTROL.match(each) and each not in kept)
    table = dict.fromkeys(map(ord, odd), "?")
    return ESCAPE.join(part.translate(table) for part in text.split(ESCAPE))


def print_lines(lines: Iterable[str]) -> None:
    """Print a listing. A line end in a name or a reason cannot forge a line."""
    print("\n".join(map(make_printable, lines)), flush=True)
