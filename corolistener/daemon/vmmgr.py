"""Reads VMmanager's own settings file: lines `Name value`, `#` comments, and drop-in files in the directory FILE.d.

If a name occurs more than once, the last value is used. Drop-in files are read after the main file, sorted by file name. Hidden
files and editors' backup files are skipped. Files and directories that a non-root user can modify are rejected (effects/trust),
because that user could set the cloud IP.
"""

from pathlib import Path
from typing import NamedTuple

from corolistener.effects import trust
from corolistener.errors import ConfigError

MOST = 1 << 20
"""Maximum size of one file in bytes."""


class Given(NamedTuple):
    """A settings value, with the file and line that it was read from."""

    value: object
    path: str
    line: int


def read(path: str, names: tuple[str, ...]) -> dict[str, Given]:
    """Return the values of the given settings from the file and its drop-ins; empty if no file exists. Raises ConfigError."""
    found: dict[str, Given] = {}
    for source in [Path(path), *_drop_ins(Path(path + ".d"))]:
        for number, line in enumerate(_lines(source), start=1):
            name, _, value = line.strip().replace("\t", " ").partition(" ")
            if name in names:
                found[name] = Given(value.strip(), str(source), number)
    return found


def _drop_ins(directory: Path) -> list[Path]:
    trust.require(directory)
    try:
        entries = sorted(directory.iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise ConfigError(str(directory), 0, error.strerror or str(error)) from None
    return [entry for entry in entries if entry.is_file() and entry.name[0] != "." and entry.name[-1] != "~"]


def _lines(path: Path) -> list[str]:
    try:
        return trust.read(path, MOST).decode("utf-8", "surrogateescape").split("\n")
    except FileNotFoundError:
        return []
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
