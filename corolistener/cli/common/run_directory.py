"""Finds the daemon's socket directory for `corolistener -l`.

This module avoids the TOML parser, which would take a third of the command's run time.
"""

import posix

from corolistener.errors import ConfigError

PATH = "/etc/corolistener/corolistener.toml"
RUN_DIRECTORY = "/run/corolistener"
"""Constants copied from settings/schema and wire/control, because those modules are slow to import. A test checks
that the copies match."""
PLAIN_MOST = 1 << 16
"""The size in bytes up to which a file is searched without the parser."""


def read_from_settings(config: str | None) -> str:
    """Return `[paths] run` from the settings file `config` (None: the default file).

    Raises ConfigError if the file is unusable.
    """
    path = config or PATH
    try:
        look = posix.stat(path)
        data = b""
        if look.st_mode >> 12 == 0o10 and look.st_size <= PLAIN_MOST:  # a regular file
            with open(path, "rb") as file:
                data = file.read(PLAIN_MOST)
    except FileNotFoundError:
        if config is None:
            return RUN_DIRECTORY
        raise ConfigError(path, 0, "there is no such file") from None
    except OSError as error:
        raise ConfigError(path, 0, error.strerror or str(error)) from None
    text = data.decode("utf-8", "replace")
    usual = text and not any(each in text for each in "\0\r\ufeff\ufffd")
    return (usual and _scan_without_parser(text)) or _read_with_toml_parser(path)


def _scan_without_parser(text: str) -> str:
    """Extract `[paths] run` from the settings text without a TOML parser.

    Return the default directory if the key is missing, and "" if the syntax is unusual and needs a real parser.
    """
    table = ""
    for line in text.split("\n"):
        bare = line.partition("#")[0].strip()
        if bare.startswith("["):
            table = bare
        elif '"""' in bare or "'''" in bare:
            return ""
        elif "run" in bare:
            key, _, value = bare.partition("=")
            value = value.strip()
            plain = value[:1] == value[-1:] == '"' and value.count('"') == 2 and "\\" not in value
            return value[1:-1] if plain and table == "[paths]" and key.strip() == "run" else ""
    return RUN_DIRECTORY


def _read_with_toml_parser(path: str) -> str:
    from corolistener.host import text_files
    from corolistener.settings import toml_text

    text = text_files.decode(text_files.read(path, toml_text.MOST, "settings"), path)
    paths = toml_text.parse(text, path).get("paths", {})
    run = paths.get("run", RUN_DIRECTORY) if isinstance(paths, dict) else RUN_DIRECTORY
    return run if isinstance(run, str) else RUN_DIRECTORY
