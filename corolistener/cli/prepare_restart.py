"""Prepare a restart of the daemon: the cloud IP, the service and the lock files are kept for the new process."""

import argparse

from corolistener.answers.changes import Prepared
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser


def add_arguments(parser: Parser) -> None:
    """This verb has no arguments."""


def run(args: argparse.Namespace) -> int:
    """Prepare the daemon for a restart, print how much time the new daemon process has to start, and return 0."""
    answer: Prepared = session.request(args.config, "prepare-restart", {})
    print(f"prepared: the new daemon process has {answer['restart_ms']} ms to start; nothing is released until then")
    return 0
