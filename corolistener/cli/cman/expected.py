"""Set the expected votes of the cluster. Lowering the number takes votes away from absent nodes; raising it gives them back."""

import argparse

from corolistener.cli.cman import votes
from corolistener.cli.common.parser import Parser


def add_arguments(parser: Parser) -> None:
    """Add the argument N."""
    parser.add_argument("votes", metavar="N", type=votes.VOTES, help="expected votes; at least the number of votes present")


def run(args: argparse.Namespace) -> int:
    """Set the expected votes. Return 0 once corosync.conf is updated on all members. Raises RequestRefused, ClientError."""
    return votes.request_change(args.config, "expected", {"votes": args.votes})
