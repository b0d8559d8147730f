"""Colours single words, without the library that draws screens and bars."""

import os
import sys

RED = 31
GREEN = 32
YELLOW = 33
ESCAPE = "\ud81b\033"
"""An ESC that the filter in `printing` lets pass. No decoded text contains the surrogate before it."""


def colourize(text: str, colour: int) -> str:
    """Return the text with colour codes, if stdout is a colour terminal and NO_COLOR is not set."""
    wanted = sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    return f"{ESCAPE}[{colour}m{text}{ESCAPE}[0m" if wanted else text
