"""Run the daemon in the foreground until SIGTERM. systemd starts this."""

import argparse
import contextlib
from pathlib import Path

from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """This verb has no arguments: the daemon reads everything from the settings."""


def run(args: argparse.Namespace) -> int:
    """Run the daemon and return its exit status."""
    with contextlib.suppress(OSError):
        Path("/proc/self/comm").write_text("corolistener", "ascii")  # for ps, top and the kernel's log, instead of "python3"
    from corolistener.daemon import main

    return main.run(args.config)
