"""Finds the daemon's socket directory for `corolistener -l`.

This module avoids the TOML parser, which would take a third of the command's run time.
"""

from corolistener.errors import ConfigError

PATH = "/etc/corolistener/corolistener.toml"
RUN_DIRECTORY = "/run/corolistener"
"""Constants copied from daemon/settings and wire/control, because those modules are slow to import. A test checks
that the copies match."""


def run_directory(config: str | None) -> str:
    """Return `[paths] run` from the settings file `config` (None: the default file).

    Raises ConfigError if the file is unusable.
    """
    path = config or PATH
    try:
        with open(path, encoding="utf-8") as file:
            text = file.read()
    except FileNotFoundError:
        if config is None:
            return RUN_DIRECTORY
        raise ConfigError(path, 0, "there is no such file") from None
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(path, 0, getattr(error, "strerror", None) or str(error)) from None
    return _plain(text) or _parsed(path, text)


def _plain(text: str) -> str:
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


def _parsed(path: str, text: str) -> str:
    import tomllib

    try:
        paths = tomllib.loads(text).get("paths", {})
    except (ValueError, RecursionError) as error:  # a very long number raises ValueError, not TOMLDecodeError
        raise ConfigError(path, 0, f"not TOML: {error}") from None
    run = paths.get("run", RUN_DIRECTORY) if isinstance(paths, dict) else RUN_DIRECTORY
    return run if isinstance(run, str) else RUN_DIRECTORY
