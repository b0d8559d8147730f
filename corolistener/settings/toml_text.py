"""Parses the text of the settings file. No message quotes a value, because it can be a password."""

import re
import tomllib
import unicodedata
from typing import Any

from corolistener.errors import ConfigError

MOST = 1 << 20
"""Maximum size of a settings file in bytes."""
DOTS_MOST = 1000
"""Maximum number of dots in a line. tomllib's time and memory grow with the square of the number of parts of a dotted key."""


def parse(text: str, path: str) -> dict[str, Any]:
    """Return the tables of the TOML text. Raises ConfigError."""
    lines = text.split("\n")
    for number, line in enumerate(lines, 1):
        if line.count(".") > DOTS_MOST:
            raise ConfigError(path, number, f"more than {DOTS_MOST} dots: too large for a line of settings")
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        why = f"not TOML: {str(error)[:200]}"
        if (at := re.search(r"\(at line (\d+), column (\d+)\)$", str(error))) is None:
            raise ConfigError(path, 0, why) from None
        found = lines[int(at[1]) - 1][int(at[2]) - 1 :][:1]
        if not found.isascii() and not found.isalnum():  # a no-break space or a curly quote looks like the right character
            why += f"; replace the character U+{ord(found):04X} ({unicodedata.name(found, 'control').lower()})"
        raise ConfigError(path, int(at[1]), why) from None
