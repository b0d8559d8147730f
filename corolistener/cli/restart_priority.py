"""Gives real-time priority to the programs of a restart before their imports (host/realtime).

The other nodes wait only restart_ms for the next daemon process. On a busy host, the imports alone take longer than that at
ordinary priority. A hold waits only a lease for the next keeper. So this module imports almost nothing.
"""

import posix

from corolistener.cli.common import run_directory
from corolistener.errors import ConfigError

VERBS = ("run", "let-go", "keeper")
HELD = "held.json"
"""Copied from effects/service/held, which is slow to import. The file exists from a daemon's start until it has left the
cluster."""


def is_restart(words: list[str]) -> bool:
    """Return whether this command line is one of VERBS, and an earlier daemon process has not left the cluster."""
    config = None
    verbs = []
    rest = iter(words)
    for word in rest:
        if word == "--config":
            config = next(rest, None)
        elif word.startswith("--config="):
            config = word.partition("=")[2]
        elif not word.startswith("-"):
            verbs.append(word)
    if len(verbs) != 1 or verbs[0] not in VERBS:
        return False
    return posix.access(f"{likely_run_directory(config)}/{HELD}", posix.F_OK)


def likely_run_directory(config: str | None) -> str:
    """Return the run directory, or the usual one if the settings are invalid."""
    try:
        directory = run_directory.read_from_settings(config)
    except ConfigError:
        return run_directory.RUN_DIRECTORY
    return run_directory.RUN_DIRECTORY if "\0" in directory else directory


def boost_if_restarting(words: list[str]) -> None:
    """Take real-time priority if the other nodes are waiting for this program. Hooks and other children do not inherit it."""
    if is_restart(words):
        from corolistener.host import realtime

        try:
            realtime.raise_thread_priority()
        except OSError:
            pass  # the daemon tries again later, and logs the failure
