"""Switch the protection of all VMs off, for work on the network, the storage or corosync. The VMs then run on without a quorum.
Nothing is suspended, fenced, restarted or moved, and the watchdogs are stopped, until `corolistener arm`."""

import argparse

from corolistener.answers.changes import Followed
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.text import arming_text


def add_arguments(parser: Parser) -> None:
    """Add the argument --reason."""
    parser.add_argument(
        "--reason", metavar="TEXT", required=True, help="one line, shown at the top of all command output on every node"
    )


def run(args: argparse.Namespace) -> int:
    """Disarm the cluster. Return 0 if all members and held nodes have stood down, else 1. Raises RequestRefused."""
    with session.open_admin(args.config) as daemon:
        session.warn_of_panic(before := daemon.status())
        answer: Followed = daemon.request("disarm", {"reason": args.reason})
        print_lines(arming_text.disarm_lines(answer, before, daemon.status()))
    return 0 if answer["in_force"] and not answer["late"] else 1
