"""Parses the text of the settings file. No message quotes a value, because it can be a password."""

import re
import tomllib
from typing import Any

from corolistener.errors import ConfigError

MOST = 1 << 20
"""Maximum size of a settings file in bytes."""
DOTS_MOST = 1000
"""Maximum number of dots in a line. tomllib's time and memory grow with the square of the number of parts of a dotted key."""


def parse(text: str, path: str) -> dict[str, Any]:
    """Return the tables of the TOML text. Raises ConfigError."""
    for number, line in enumerate(text.split("\n"), 1):
        if line.count(".") > DOTS_MOST:
            raise ConfigError(path, number, f"more than {DOTS_MOST} dots: too large for a line of settings")
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        at = re.search(r"\(at line (\d+)", str(error))
        raise ConfigError(path, int(at[1]) if at else 0, f"not TOML: {str(error)[:200]}") from None
