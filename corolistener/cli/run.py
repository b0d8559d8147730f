"""Run the daemon in the foreground until SIGTERM. systemd starts this."""

import argparse
import contextlib
import gc
from pathlib import Path

from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """This verb has no arguments: the daemon reads everything from the settings."""


def run(args: argparse.Namespace) -> int:
    """Run the daemon and return its exit status."""
    with contextlib.suppress(OSError):
        Path("/proc/self/comm").write_text("corolistener", "ascii")  # for ps, top and the kernel's log, instead of "python3"
    gc.disable()  # the imports make many objects and no garbage
    from corolistener.daemon import main

    gc.freeze()
    gc.enable()
    return main.run(args.config)
