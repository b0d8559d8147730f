"""Set the votes that the cluster expects. A lower number takes votes from absent nodes, a higher one returns them."""

import argparse

from corolistener.cli import votes
from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """Add the argument N."""
    parser.add_argument("votes", metavar="N", type=votes.number, help="at least the votes that are present")


def run(args: argparse.Namespace) -> int:
    """Return 0 when corosync.conf of all members has the change. Raises RequestRefused, ClientError."""
    return votes.change(args.config, "expected", {"votes": args.votes})
