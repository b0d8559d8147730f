"""Run the daemon in the foreground until SIGTERM. The systemd unit runs this command."""

import argparse
import contextlib
import gc
import os
from pathlib import Path

from corolistener.cli.common.parser import Parser
from corolistener.cli.restart_priority import likely_run_directory
from corolistener.errors import ConfigError, CorolistenerError


def add_arguments(parser: Parser) -> None:
    """This command has no arguments: the daemon reads everything from the settings."""


def run(args: argparse.Namespace) -> int:
    """Run the daemon and return its exit status. Raises ConfigError."""
    try:
        return _run_daemon(args)
    except Exception as error:  # a bad update can raise anything
        with contextlib.suppress(OSError):
            _write_failure_file(error, likely_run_directory(args.config))
        raise


def _write_failure_file(error: Exception, directory: str) -> None:
    """Leave the error for the commands that find no daemon (client/link). The next daemon that works removes it."""
    why = str(error) if isinstance(error, CorolistenerError) else f"{type(error).__name__}: {error}"
    with open(os.open(f"{directory}/failure", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "wb") as file:
        file.write(" ".join(why.split()).encode(errors="replace"))


def _run_daemon(args: argparse.Namespace) -> int:
    with contextlib.suppress(OSError):
        # Set the process name that ps, top and the kernel log show instead of "python3".
        Path("/proc/self/comm").write_text("corolistener", "ascii")
    gc.disable()  # garbage collection would only slow down the imports, which create many objects but no garbage
    _refuse_old_corosync()
    from corolistener.daemon import main

    gc.freeze()
    gc.enable()
    return main.run(args.config)


def _refuse_old_corosync() -> None:
    """Raise ConfigError before the bindings are imported, because they cannot be loaded with the libraries of corosync 2."""
    import subprocess

    from corolistener.effects.config import corosync_check

    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if (version := corosync_check.installed_version()) is not None and (why := corosync_check.why_too_old(version)):
            raise ConfigError(corosync_check.find_corosync() or "", 0, why)
