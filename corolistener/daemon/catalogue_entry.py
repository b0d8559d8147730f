"""Defines the structure of an entry in the catalogue of log lines (daemon/catalogue)."""

import logging
from typing import NamedTuple

INFO, WARNING, ERROR, CRITICAL = logging.INFO, logging.WARNING, logging.ERROR, logging.CRITICAL


class Entry(NamedTuple):
    """The description of one log code. `severity` is a `logging` level. Every entry above INFO has a `remedy`."""

    severity: int
    meaning: str
    remedy: str = ""
    fields: tuple[str, ...] = ()
    """The names of all fields that a line with this code can have."""
