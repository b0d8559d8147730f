"""Saves the last valid settings, so that the daemon can start even if the settings file becomes unusable (safety rule 4).

The copy is stored in the state directory, together with the path of the settings file. Only root may read the copy, because it
contains passwords of fence agents. The state and run directories are taken from the broken settings file if they can still be
extracted; otherwise the defaults are used.
"""

import os
import tempfile
from pathlib import Path

import msgspec

from corolistener.errors import ConfigError
from corolistener.host import trust
from corolistener.settings import schema as settings_module
from corolistener.settings.saved import NAME, PATH, extract_directories, read_copies
from corolistener.settings.schema import Paths, Settings


def save(settings: Settings, path: str | None) -> None:
    """Save `settings`, which were read from the file `path`, as the last valid settings. Raises OSError."""
    directory = Path(settings.paths.state)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    content = msgspec.json.encode({"from": path or PATH, "settings": settings}, enc_hook=str)  # for agent_facts.Unset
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
    """Return (settings, None), or (last valid settings, error) if the settings file is unusable.

    Raises ConfigError if the fallback fails too: no settings were saved, or a user other than root can modify a program that
    the saved settings refer to.
    """
    try:
        return settings_module.load_to_run(path), None
    except ConfigError as error:
        kept = _load_saved_settings(path)
        if kept is None or any(trust.untrusted_program_errors(kept.programs_run_as_root())):
            raise
        return kept, error


def guess_run_directory(path: str | None) -> str | None:
    """Return the daemon's run directory without loading the settings file `path`. Return None if the directory is unknown.

    Ordinary users may be unable to read the settings file, because it can contain passwords. The directory is taken from the
    last valid settings, or else extracted from the file. If neither source is available and `path` is the default settings
    file, the default run directory is assumed.
    """
    kept = _load_saved_settings(path)
    usual = Paths().run if path in (None, PATH) else None
    return kept.paths.run if kept is not None else extract_directories(path).get("run", usual)


def run_directory(path: str | None) -> str:
    """Return the run directory that the settings file `path` configures, even if the file is invalid."""
    try:
        return load(path)[0].paths.run
    except ConfigError:
        return extract_directories(path).get("run", Paths().run)


def _load_saved_settings(path: str | None) -> Settings | None:
    for content in read_copies(path):
        try:
            said = msgspec.json.decode(content, type=dict[str, msgspec.Raw])
            if msgspec.json.decode(said["from"], type=str) == (path or PATH):
                return msgspec.json.decode(said["settings"], type=Settings)
        except (KeyError, ValueError, RecursionError):
            continue
    return None
