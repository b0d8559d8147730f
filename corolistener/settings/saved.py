"""Finds the last good settings (settings/last_good), and whether the settings files have changed since. Blocks.

This module must not import the schema: that import takes longer than the rest of a command that only asks the daemon.
"""

import json
import os
import re
from collections.abc import Iterator

from corolistener.host import text_files

PATH = "/etc/corolistener/corolistener.toml"
"""The path of the default settings file. This file is optional."""
STATE_DIRECTORY = "/var/lib/corolistener"
NAME = "last-good-settings.json"
SAID = re.compile(r"^[ \t]*+(state|run)\s*+=\s*+[\"'](/[^\"'\n]+)[\"']?", re.MULTILINE)
MOST = 1 << 20
MISSING = "missing"
"""The stamp of a file that does not exist, or that this user cannot reach."""


def stamp_files(*paths: str) -> dict[str, str]:
    """Return a stamp for each path. It changes with the file's content, owner or mode, and with the entries of a directory.

    Take the stamp before reading the file, so that an edit in between counts as a change.
    """
    stamps = {}
    for path in paths:
        try:
            found = os.stat(path)
            stamps[path] = f"{found.st_ino}:{found.st_size}:{found.st_ctime_ns}"
        except OSError:
            stamps[path] = MISSING
    return stamps


def run_directory_if_unchanged(path: str | None) -> str | None:
    """Return the run directory if the daemon has accepted the settings files as they are now, else None."""
    if path is not None and not os.path.isfile(path):  # only the default file is optional
        return None
    for content in read_copies(path):
        try:
            copy = json.loads(content)
            stamps = copy["settings"]["stamps"]
            if copy["from"] == (path or PATH) and stamps and stamps == stamp_files(*stamps):
                return str(copy["settings"]["paths"]["run"])
        except (KeyError, TypeError, ValueError, RecursionError):  # damaged, or saved by a release without stamps
            continue
    return None


def read_copies(path: str | None) -> Iterator[bytes]:
    """Yield the saved copies that may belong to the settings file `path`. Skip a copy that another user could have written."""
    for directory in dict.fromkeys((extract_directories(path).get("state", STATE_DIRECTORY), STATE_DIRECTORY)):
        file = os.path.join(directory, NAME)
        try:
            found = os.lstat(file)
            if found.st_uid != os.geteuid() or found.st_mode & 0o022:
                continue
            with open(file, "rb") as reading:
                content = reading.read()
        except (OSError, ValueError):
            continue
        yield content


def extract_directories(path: str | None) -> dict[str, str]:
    """Extract the state and run directories from a settings file, even if the file is invalid."""
    try:
        if not os.path.isfile(path or PATH):  # opening a named pipe would hang
            return {}
        with open(path or PATH, "rb") as file:
            data = file.read(MOST).replace(b"\0", b"")  # a file in UTF-16 is invalid, but must lead to the last good settings
        return dict(SAID.findall(text_files.decode(data, file.name, "ignore")))
    except OSError:
        return {}
