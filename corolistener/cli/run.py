"""Run the daemon in the foreground until SIGTERM. The systemd unit runs this command."""

import argparse
import contextlib
import gc
from pathlib import Path

from corolistener.cli.common.parser import Parser


def arguments(parser: Parser) -> None:
    """This command has no arguments: the daemon reads everything from the settings."""


def run(args: argparse.Namespace) -> int:
    """Run the daemon and return its exit status."""
    with contextlib.suppress(OSError):
        # Set the process name that ps, top and the kernel log show instead of "python3".
        Path("/proc/self/comm").write_text("corolistener", "ascii")
    gc.disable()  # garbage collection would only slow down the imports, which create many objects but no garbage
    from corolistener.daemon import main

    if Path("/etc/libvirt/hooks").is_dir():
        from corolistener.cli.hooks import hooks

        hooks.renew(args.config)
    gc.freeze()
    gc.enable()
    return main.run(args.config)
