"""Stop all decisions about VMs in the whole cluster: nothing is fenced, started or moved until `corolistener recover`."""

import argparse

from corolistener.answers.changes import Committed
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser


def add_arguments(parser: Parser) -> None:
    """Add the argument --reason."""
    parser.add_argument(
        "--reason", metavar="TEXT", required=True, help="one line, shown at the top of all command output on every node"
    )


def run(args: argparse.Namespace) -> int:
    """Put the cluster into panic mode and return 0. Raises RequestRefused if it is already in panic mode."""
    answer: Committed = session.request(args.config, "panic", {"reason": args.reason})
    later = "panic requested; it begins once a quorum with a master has stored the request"
    print("panic mode is on: `corolistener recover` ends it" if answer["in_force"] else later)
    return 0
