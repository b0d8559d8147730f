"""Hold the lock of a node's drill in a directory until standard input ends. The daemon and `drill` run this."""

import argparse

from corolistener.cli.common.parser import Parser
from corolistener.errors import EffectError
from corolistener.host import share_lock


def add_arguments(parser: Parser) -> None:
    """Add the arguments DIRECTORY and ID."""
    parser.add_argument("directory", metavar="DIRECTORY")
    parser.add_argument("node", metavar="ID", type=int)


def run(args: argparse.Namespace) -> int:
    """Raises EffectError."""
    try:
        for state in share_lock.acquire_and_hold(args.directory, args.node):
            print(state, flush=True)
    except OSError as error:
        raise EffectError(args.directory, f"no lock can be tried here: {error.strerror}") from None
    return 0
