"""Reads VMmanager's own settings file: lines `Name value`, `#` comments, and drop-in files in the directory FILE.d.

If a name occurs more than once, the last value is used. Drop-in files are read after the main file, sorted by file name. Hidden
files and editors' backup files are skipped. Files and directories that a non-root user can modify are rejected (host/trust),
because that user could set the cloud IP.

A name may have any letter case, and `=` or `:` may follow it. A value may be in quotes. A line that is skipped because of
such a detail would silently leave the default in effect.
"""

import re
from pathlib import Path
from typing import NamedTuple

from corolistener.errors import ConfigError
from corolistener.host import text_files, trust
from corolistener.settings import saved

MOST = 1 << 20
"""Maximum size of one file in bytes."""
TOGETHER_MOST = 4 << 20
"""Maximum number of characters in the file and its drop-ins together."""
AFTER_NAME = r"(?:[^\S\n]*+(?:=|:(?!:))|(?!\S))"
"""Matches what separates a name from its value. Two colons begin an IPv6 address."""
QUOTES = "\"'\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb"


class Given(NamedTuple):
    """A settings value, with the file and line that it was read from."""

    value: object
    path: str
    line: int


def read_settings(path: str, names: tuple[str, ...]) -> dict[str, Given]:
    """Return the values of the given settings from the file and its drop-ins; empty if no file exists. Raises ConfigError."""
    found: dict[str, Given] = {}
    left = TOGETHER_MOST
    for source in [Path(path), *_list_drop_in_files(Path(path + ".d"))]:
        text = _read_trusted_text(source)
        if (left := left - len(text)) < 0:
            raise ConfigError(str(source), 0, f"{path} and its drop-ins have more than {TOGETHER_MOST} characters together")
        for name in names:
            # The greedy beginning finds the last line with this name.
            if line := re.match(rf"(?s:.*)^[^\S\n]*+(?i:{name}){AFTER_NAME}(.*)", text, re.MULTILINE):
                found[name] = Given(_strip_comment_and_quotes(line[1]), str(source), text.count("\n", 0, line.end()) + 1)
    return found


def stamp_files(path: str) -> dict[str, str]:
    """Return the stamps of the file, of its drop-ins and of their directory. Raises ConfigError."""
    stamps = saved.stamp_files(path, path + ".d")
    return stamps | saved.stamp_files(*map(str, _list_drop_in_files(Path(path + ".d"))))


def _strip_comment_and_quotes(text: str) -> str:
    value = re.split(r"\s#", text, maxsplit=1)[0].strip()
    return value[1:-1].strip() if len(value) > 1 and value[0] in QUOTES and value[-1] in QUOTES else value


def _list_drop_in_files(directory: Path) -> list[Path]:
    trust.require_trusted(directory)
    try:
        entries = sorted(directory.iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise ConfigError(str(directory), 0, error.strerror or str(error)) from None
    return [entry for entry in entries if entry.is_file() and entry.name[0] != "." and entry.name[-1] != "~"]


def _read_trusted_text(path: Path) -> str:
    try:
        return text_files.decode(trust.read_trusted(path, MOST), str(path), "surrogateescape")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
