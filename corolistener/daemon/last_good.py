"""Stores the last good settings on this node, for a later start with an unusable settings file (safety.md, rule 4).

They are in the state directory, with the path of their settings file. Only root may read them, because they contain passwords
of fence agents. If a broken settings file still names its directories, these are used, else the default directories.
"""

import os
import re
import tempfile
from pathlib import Path

import msgspec

from corolistener.daemon import settings as settings_module
from corolistener.daemon.settings import PATH, Paths, Settings
from corolistener.effects import trust
from corolistener.errors import ConfigError

NAME = "last-good-settings.json"
SAID = re.compile(r"^\s*(state|run)\s*=\s*[\"'](/[^\"'\n]+)[\"']?", re.MULTILINE)
MOST = 1 << 20


def keep(settings: Settings, path: str | None) -> None:
    """Store these settings of the file `path` as the last good ones. Raises OSError."""
    directory = Path(settings.paths.state)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    content = msgspec.json.encode({"from": path or PATH, "settings": settings})
    file = Path(directory, NAME)
    if file.is_file() and file.read_bytes() == content:
        return
    descriptor, new = tempfile.mkstemp(dir=directory, prefix=NAME)  # mode 0600
    try:
        with os.fdopen(descriptor, "wb") as writing:
            writing.write(content)
            writing.flush()
            os.fsync(writing.fileno())
        os.replace(new, file)
    except OSError:
        Path(new).unlink(missing_ok=True)
        raise


def load(path: str | None) -> tuple[Settings, ConfigError | None]:
    """Return the settings. If the file cannot be used, return its last good settings and the error. Raises ConfigError if no
    last good settings exist, or if a user other than root can change one of their programs."""
    try:
        return settings_module.load_to_run(path), None
    except ConfigError as error:
        kept = _kept(path)
        if kept is None or any(trust.objections(kept.programs())):
            raise
        return kept, error


def daemons_directory(path: str | None) -> str | None:
    """Return the run directory of a daemon that was started with this file, which is unusable now; None if not known.

    The default file may be readable only by root, because of passwords. Its daemon uses the default run directory, unless the
    file names another directory.
    """
    kept = _kept(path)
    usual = Paths().run if path in (None, PATH) else None
    return kept.paths.run if kept is not None else _said(path).get("run", usual)


def run_directory(path: str | None) -> str:
    """Return the run directory of a daemon with these settings, even if the settings cannot be used."""
    try:
        return load(path)[0].paths.run
    except ConfigError:
        return _said(path).get("run", Paths().run)


def _kept(path: str | None) -> Settings | None:
    for directory in dict.fromkeys((_said(path).get("state", Paths().state), Paths().state)):
        file = Path(directory, NAME)
        try:
            found = file.lstat()
            if found.st_uid != os.geteuid() or found.st_mode & 0o022:
                continue
            said = msgspec.json.decode(file.read_bytes(), type=dict[str, msgspec.Raw])
            if msgspec.json.decode(said["from"], type=str) == (path or PATH):
                return msgspec.json.decode(said["settings"], type=Settings)
        except (OSError, KeyError, ValueError, RecursionError):
            continue
    return None


def _said(path: str | None) -> dict[str, str]:
    """Return the directories that a settings file names, even if the file is invalid."""
    try:
        with open(path or PATH, encoding="utf-8", errors="replace") as file:
            return dict(SAID.findall(file.read(MOST)))
    except OSError:
        return {}
