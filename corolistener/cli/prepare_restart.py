"""Prepare a restart of the daemon: the cloud IP, the service and the lock files are kept for the new process."""

import argparse

from corolistener.cli import ask
from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """This verb has no arguments."""


def run(args: argparse.Namespace) -> int:
    """Prepare the daemon for a restart, print how much time the new daemon process has to start, and return 0."""
    answer = ask.request(args.config, "prepare-restart", {})
    print(f"prepared: the new daemon process has {answer['restart_ms']} ms to start; nothing is released until then")
    return 0
